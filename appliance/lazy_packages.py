"""Import a few modules of a library without the rest, which its `__init__.py` would load (decision 0088)."""

import sys
import threading
from collections.abc import Collection
from importlib import import_module
from importlib.util import find_spec, module_from_spec
from types import ModuleType


def defer_psycopg() -> None:
    """Load only the wrapper of libpq. The node and its jobs use no connection class and no type adapter."""
    if _defer("psycopg", independent={"abc", "conninfo", "errors", "pq"}) is not None:
        import_module("psycopg.pq")  # first, as in `__init__.py`: starting with `errors` is a circular import


def defer_uvicorn() -> None:
    """Load the server without uvicorn's command line and its process managers."""
    package = _defer("uvicorn", independent=())
    if package is not None:
        vars(package)["Config"] = import_module("uvicorn.config").Config  # the server's modules import it from there


def _defer(name: str, independent: Collection[str]) -> ModuleType | None:
    """Run a package's `__init__.py` only when one of its names is needed. Return None if it is already imported.

    `independent` names the public submodules that `from package import` may load before that. Any other name
    initializes the package first, but `import package.other` does not.
    """
    spec = None if name in sys.modules else find_spec(name)
    if spec is None or spec.loader is None:
        return None
    loader = spec.loader
    package = module_from_spec(spec)
    lock = threading.RLock()
    has_begun = False

    def find(attribute: str) -> object:
        nonlocal has_begun
        if attribute not in independent and not attribute.startswith("_"):
            with lock:
                if not has_begun:
                    has_begun = True
                    loader.exec_module(package)
        if attribute not in vars(package):  # the import system then tries a submodule
            raise AttributeError(f"module {name!r} has no attribute {attribute!r}")
        return vars(package)[attribute]

    vars(package)["__getattr__"] = find
    sys.modules[name] = package
    return package
