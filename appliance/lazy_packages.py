"""Import a few modules of a library without the rest, which its `__init__.py` would load (decision 0088).

The node and its jobs use only psycopg's wrapper of libpq, and only uvicorn's server.
"""

import sys
import threading
from collections.abc import Collection
from importlib.util import find_spec, module_from_spec


def defer_psycopg() -> None:
    defer("psycopg", ("abc", "conninfo", "errors", "pq"))


def defer_uvicorn() -> None:
    defer("uvicorn", ("config", "server"))


def defer(package: str, independent: Collection[str]) -> None:
    """Run a package's `__init__.py` only when one of its names is first needed. Call this before any import of it.

    `independent` names the public submodules that work without that. `from package import other` initializes the
    package first, but `import package.other` does not.
    """
    spec = None if package in sys.modules else find_spec(package)
    if spec is None or spec.loader is None:
        return
    loader = spec.loader
    module = module_from_spec(spec)
    lock = threading.RLock()
    has_begun = False

    def find(name: str) -> object:
        nonlocal has_begun
        # For a missing name, the import system tries a submodule.
        if name not in independent and not name.startswith("_"):
            with lock:
                if not has_begun:
                    has_begun = True
                    loader.exec_module(module)
        if name not in vars(module):
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return vars(module)[name]

    vars(module)["__getattr__"] = find
    sys.modules[package] = module
