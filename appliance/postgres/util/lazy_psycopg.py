"""Import psycopg's wrapper of libpq without the rest of psycopg, which takes twice as long (decision 0088).

The node and its jobs use no connection class and no type adapter, but the package's `__init__.py` loads them all.
"""

import sys
import threading
from importlib import import_module
from importlib.util import find_spec, module_from_spec

_PACKAGE = "psycopg"
_INDEPENDENT = frozenset({"abc", "conninfo", "errors", "pq"})
"""The public submodules that work before `__init__.py` has run."""


def defer_psycopg() -> None:
    """Run psycopg's `__init__.py` only when one of its names is first needed. Call this before any import of it.

    `from psycopg import sql` initializes the package first, but `import psycopg.sql` does not.
    """
    spec = None if _PACKAGE in sys.modules else find_spec(_PACKAGE)
    if spec is None or spec.loader is None:
        return
    loader = spec.loader
    module = module_from_spec(spec)
    lock = threading.RLock()
    has_begun = False

    def find(name: str) -> object:
        nonlocal has_begun
        if name not in _INDEPENDENT and not name.startswith("_"):
            with lock:
                if not has_begun:
                    has_begun = True
                    loader.exec_module(module)
        if name not in vars(module):  # the import system then tries a submodule
            raise AttributeError(f"module {_PACKAGE!r} has no attribute {name!r}")
        return vars(module)[name]

    vars(module)["__getattr__"] = find
    sys.modules[_PACKAGE] = module
    import_module(f"{_PACKAGE}.pq")  # first, as in `__init__.py`: starting with `errors` is a circular import
