"""Identify the contents of the source, the tests and the lock, and tell which areas a change has touched."""

import hashlib
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

CODE = ("appliance", "raft", "ansible", "vagrant", "tests", ".ci", "pyproject.toml", "dev")
MANUAL = ("docs", "README.md", "CHANGELOG.md")
_OUTPUT = ("__pycache__", "evidence", "ca.crt", "appliance-logs")
"""The names of what tests and playbooks write into a checkout."""
_COLLECTION = "ansible/galaxy.yml"
_RELEASE_VERSION = re.compile(rb"^version: [0-9.]+$", re.MULTILINE)
_NAME_LENGTH = 12


@dataclass(frozen=True, slots=True)
class Sources:
    code: str
    """The digest of the source, the tests and the lock."""
    manual: str
    """The digest of the manual. Only lint, the area `docs` and the test files that name a page depend on it."""
    areas: Mapping[str, str]
    """The digest of each area's source."""

    @property
    def key(self) -> str:
        return _digest(f"{self.code} {self.manual}".encode())


def measure(root: Path, area_sources: Mapping[str, tuple[str, ...]]) -> Sources:
    digests = {name: file_digest(root / name) for name in _files(root)}
    manual = [name for name in digests if _is_manual(name)]
    code = sorted(digests.keys() - set(manual))

    for_areas = {name: digests[name] for name in code}
    if _COLLECTION in for_areas:
        # Setting the release's version is no fix of the playbooks, so it does not repeat the whole lab.
        for_areas[_COLLECTION] = _digest(_RELEASE_VERSION.sub(rb"\g<0>-dev0", (root / _COLLECTION).read_bytes()))
    areas = {
        area: _combined((name for name in code if name.startswith(tops)), for_areas)
        for area, tops in area_sources.items()
    }
    return Sources(code=_combined(code, digests), manual=_combined(manual, digests), areas=areas)


def file_digest(path: Path) -> str:
    return _digest(os.fsencode(path.readlink()) if path.is_symlink() else path.read_bytes())


def change_marker(root: Path) -> str:
    """Return a value that changes with every edit of the code. It reads no file, so it is cheap enough to poll."""
    lines = []
    for name in _files(root):
        if not _is_manual(name):
            found = os.lstat(root / name)
            lines.append(f"{name} {found.st_size} {found.st_mtime_ns}")
    return _digest("\n".join(lines).encode())


def _is_manual(name: str) -> bool:
    """The alert rules and the dashboard count as code, because users run them."""
    return name.endswith(".md") or (name.startswith("docs/") and not name.startswith("docs/monitoring/"))


def _files(root: Path) -> list[str]:
    return sorted(name for top in (*CODE, *MANUAL) for name in _below(str(root), top))


def _below(root: str, name: str) -> Iterator[str]:
    path = os.path.join(root, name)
    if os.path.isdir(path) and not os.path.islink(path):
        for entry in os.listdir(path):
            if not entry.startswith(".") and entry not in _OUTPUT and not entry.endswith(".box"):
                yield from _below(root, f"{name}/{entry}")
    elif os.path.lexists(path):
        yield name


def _combined(names: Iterable[str], digests: Mapping[str, str]) -> str:
    return _digest("".join(f"{name} {digests[name]}\n" for name in names).encode())


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:_NAME_LENGTH]
