"""Keep the sources of modules that are imported later, because `pip install` replaces them under a running node.

A module of a newer version must never be imported beside the running one's.
"""

import sys
import zlib
from collections.abc import Iterable, Sequence
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from types import CodeType, ModuleType


class _Loader(SourceFileLoader):
    def __init__(self, name: str, path: Path) -> None:
        super().__init__(name, str(path))
        self._source = zlib.compress(path.read_bytes(), 1)

    def get_code(self, fullname: str) -> CodeType:
        source = zlib.decompress(self._source)
        try:
            code = super().get_code(fullname)  # cached bytecode saves the compilation
            if code is not None and self.get_data(self.path) == source:
                return code
        except (OSError, SyntaxError):
            pass
        return compile(source, self.path, "exec", dont_inherit=True)


class PinnedSources(MetaPathFinder):
    """Finds the modules of a package as they were when this object was created."""

    def __init__(self, package: Path, skipped: Iterable[str] = ()) -> None:
        """`skipped` names the subpackages that this process never imports."""
        self._loaders: dict[str, _Loader] = {}
        unused = set(skipped)
        for path in package.rglob("*.py"):
            parts = path.relative_to(package.parent).with_suffix("").parts
            name = ".".join(parts).removesuffix(".__init__")
            if name not in sys.modules and unused.isdisjoint(parts):
                self._loaders[name] = _Loader(name, path)

    def find_spec(
        self, fullname: str, _path: Sequence[str] | None = None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        loader = self._loaders.get(fullname)
        return None if loader is None else spec_from_file_location(fullname, loader.path, loader=loader)
