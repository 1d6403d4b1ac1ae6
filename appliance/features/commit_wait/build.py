"""Compile a module for one PostgreSQL installation. It is installed only after its trial."""

import hashlib
import os
import shlex
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

from appliance.postgres.config.modules import (
    COMMIT_WAIT,
    PACKAGED,
    SESSIONS,
    UNLOADABLE_PATH,
    build_record,
    check_works,
    find_module,
    fingerprint,
    module_path,
    why_unusable,
)
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import sync_file
from appliance.postgres.util.subprocesses import run

SOURCES = {
    COMMIT_WAIT: (Path(__file__).with_name("commit_wait.c"),),
    SESSIONS: tuple(sorted(Path(__file__).parents[1].glob("sessions/module/*.[ch]"))),
}
_OWN_FLAGS = {COMMIT_WAIT: (), SESSIONS: ("-fvisibility=hidden", "-ldl")}
_FLAGS = ("-shared", "-fPIC", "-O2", "-Wall", "-D_GNU_SOURCE", "-fno-strict-aliasing", "-fwrapv", "-Wl,-z,now")
_LIMIT_S = 300.0
"""Bounds the compilation of one module and the download of one package; neither grows with the database."""


def build(
    name: str, binaries: Binaries, directory: Path | None = None, *, headers: Path | None = None, download: bool = False
) -> tuple[Path, bool]:
    """Return the module, and whether it had to be built. Raises PostgresError or OSError."""
    module = module_path(name, binaries.major, directory)
    source = source_digest(name)
    with suppress(OSError):
        if build_record(module) == [source, fingerprint(binaries, module)]:
            return module, False
    if UNLOADABLE_PATH.search(str(module)):
        raise PostgresError(f"{module.parent}: the module's path cannot contain a space, a colon or a dollar sign")
    compiler = _compiler()
    if not module.parent.exists():
        module.parent.mkdir(parents=True, exist_ok=True)
        module.parent.chmod(0o755)
    with tempfile.TemporaryDirectory(dir=module.parent, prefix=".build-") as scratch:
        work = Path(scratch)
        new = work / module.name
        work.chmod(0o755)
        _compile(compiler, name, _headers(binaries, headers, work if download else None), new)
        check_works(binaries, new)
        record = new.with_suffix(".tested")
        record.write_text(f"{source}\n{fingerprint(binaries, new)}\n")
        record.chmod(0o644)
        for file in (record, new):
            sync_file(file)
            file.replace(module.with_name(file.name))  # a running server keeps the old file
    return module, True


def source_digest(name: str) -> str:
    return hashlib.sha256(b"".join(file.read_bytes() for file in SOURCES[name])).hexdigest()


def is_packaged(name: str, binaries: Binaries) -> bool:
    """Return whether PostgreSQL would load a working module of this release that came with the package."""
    module = find_module(name, binaries.major)
    if module != module_path(name, binaries.major, PACKAGED) or module is None:
        return False
    return build_record(module)[:1] == [source_digest(name)] and not why_unusable(name, binaries)


def build_for_package(major: int, directory: Path) -> None:
    """Build both modules from headers alone. Each node runs their trial on its own PostgreSQL. Raises PostgresError."""
    with tempfile.TemporaryDirectory() as scratch:
        installed = Path(f"/usr/include/postgresql/{major}/server")
        headers = installed if (installed / "postgres.h").exists() else _downloaded_headers(major, Path(scratch))
        for name in SOURCES:
            new = module_path(name, major, Path(scratch))
            _compile(_compiler(), name, headers, new)
            module = Path(shutil.copy(new, directory))
            module.with_suffix(".tested").write_text(f"{source_digest(name)}\n")


def _compiler() -> list[str]:
    compiler = shlex.split(os.environ.get("CC", "")) or [shutil.which("cc") or "gcc"]
    if shutil.which(compiler[0]) is None:
        raise PostgresError(f"the C compiler {compiler[0]} is missing; install gcc and libc6-dev (on EL, glibc-devel)")
    return compiler


def _compile(compiler: list[str], name: str, headers: Path, module: Path) -> None:
    """`module` is in a scratch directory."""
    # glibc 2.26 has removed this file, but a PostgreSQL built on an older one includes it.
    (module.parent / "xlocale.h").touch()
    include = ("-isystem", str(headers), "-idirafter", str(module.parent))
    files = [str(file) for file in SOURCES[name] if file.suffix == ".c"]
    run([*compiler, *_FLAGS, *include, "-o", str(module), *files, *_OWN_FLAGS[name]], limit_s=_LIMIT_S)
    module.chmod(0o755)


def _headers(binaries: Binaries, given: Path | None, download_to: Path | None) -> Path:
    found, package = given, f"postgresql-server-dev-{binaries.major}"
    with suppress(PostgresError):
        found = given or Path(run([binaries.tool("pg_config"), "--includedir-server"], limit_s=_LIMIT_S).strip())
    if found is not None and (found / "postgres.h").exists():
        return found
    if given is not None or download_to is None or shutil.which("apt-get") is None:
        raise PostgresError(
            f"the server headers of PostgreSQL {binaries.major} are missing{f' in {found}' if found else ''}; install"
            f" {package} (on EL, postgresql{binaries.major}-devel), or pass --download-headers on Debian and Ubuntu"
        )
    return _downloaded_headers(binaries.major, download_to)


def _downloaded_headers(major: int, download_to: Path) -> Path:
    package = f"postgresql-server-dev-{major}"
    try:
        _download(package, download_to)
    except PostgresError as error:
        raise PostgresError(
            f"cannot download {package}; install it, or run `apt-get update`", None, error.lines
        ) from None
    run(["dpkg-deb", "-x", *map(str, download_to.glob("*.deb")), str(download_to)], limit_s=_LIMIT_S)
    return download_to / f"usr/include/postgresql/{major}/server"


def _download(package: str, directory: Path) -> None:
    """A host whose packages are all installed can have empty or outdated package lists."""
    command = ["env", "-C", str(directory), "apt-get", "download", package]
    try:
        run(command, limit_s=_LIMIT_S)
    except PostgresError:
        with suppress(PostgresError):  # one broken repository fails it, although the others were read
            run(["apt-get", "-qq", "update"], limit_s=_LIMIT_S)
        run(command, limit_s=_LIMIT_S)
