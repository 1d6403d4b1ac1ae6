"""Install other people's programs from their packages, each once, below .venv/real."""

import fcntl
import functools
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.suite.servers import INSTALL_LIMIT_S, install

OLD, NEW = 15, 17
SUITES = {OLD: "bookworm", NEW: "trixie"}
"""The release of Debian that has each major version."""
_PGAUDIT = {OLD: "pgaudit-1.7", NEW: "pgaudit-17"}
_CACHE = Path(sys.prefix, "real").resolve()


def call(*argv: object, **options) -> str:
    done = subprocess.run(list(map(str, argv)), capture_output=True, timeout=INSTALL_LIMIT_S, check=False, **options)
    assert done.returncode == 0, f"{argv}\n{(done.stdout[-2000:] + done.stderr[-4000:]).decode(errors='replace')}"
    return done.stdout.decode(errors="backslashreplace")


def cached(build: Callable[..., None]) -> Callable[..., Path]:
    """Turn a function that fills a directory into one that returns it. An interrupted build starts again."""

    @functools.wraps(build)
    def directory(*arguments: object) -> Path:
        path = _CACHE / "-".join(map(str, (build.__name__.strip("_"), *arguments)))
        _CACHE.mkdir(exist_ok=True)
        with Path(f"{path}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not (path / "built").exists():
                shutil.rmtree(path, ignore_errors=True)
                path.mkdir()
                build(path, *arguments)
                (path / "built").touch()
        return path

    return directory


@functools.cache
def _apt() -> tuple[str, ...]:
    """Return an apt-get that uses the host's Debian mirror, with sources and state of its own."""
    mirrors = call("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()
    assert mirrors, "apt knows no Debian mirror; these tests need a Debian host on which `apt-get update` has run"
    home = _CACHE / "apt"
    (home / "lists/partial").mkdir(parents=True, exist_ok=True)
    (home / "status").touch()
    entries = [("deb", SUITES[NEW]), *(("deb-src", suite) for suite in SUITES.values())]
    (home / "sources.list").write_text("".join(f"{kind} {mirrors[0]} {suite} main\n" for kind, suite in entries))
    places = {"Etc::SourceList": "sources.list", "Etc::SourceParts": "none", "State::status": "status"}
    places |= {"State": "", "Cache": ""}
    command = ("apt-get", "-qq", *(f"-oDir::{name}={home / place}" for name, place in places.items()))
    call(*command, "update", "--error-on=any")
    return command


def unpack_source(package: str, into: Path | str, *members: str) -> None:
    with TemporaryDirectory() as downloads:
        call(*_apt(), "source", "--download-only", "--tar-only", package, cwd=downloads)
        (archive,) = (file for file in Path(downloads).glob("*.orig.tar.*") if file.suffix != ".asc")
        call("tar", "-xf", archive, "-C", into, "--strip-components=1", "--no-same-owner", "--wildcards", *members)


@cached
def pgbackrest(directory: Path) -> None:
    """Unpack a pgBackRest that supports both major versions, with the libraries of its own Debian release."""
    with TemporaryDirectory() as downloads:
        options = ("--download-only", "--no-install-recommends", f"-oDir::Cache::archives={downloads}")
        call(*_apt(), "install", *options, "pgbackrest")
        for package in Path(downloads).glob("*.deb"):
            call("dpkg", "-x", package, directory)
    program = directory / "usr/bin/pgbackrest"
    (loader,) = directory.glob("usr/lib/*/ld-linux*")
    call("patchelf", "--set-interpreter", loader, "--force-rpath", "--set-rpath", loader.parent, program)
    (directory / "path").mkdir()
    program.rename(directory / "path/pgbackrest")


@cached
def extended_postgresql(directory: Path, major: int) -> None:
    install(directory, f"postgresql={major}", "postgis", "pgvector")
    for package in (f"pg-cron/{SUITES[NEW]}", f"pg-partman/{SUITES[NEW]}", _PGAUDIT[major]):
        with TemporaryDirectory() as source:
            unpack_source(package, source)
            call("make", "-C", source, "USE_PGXS=1", f"PG_CONFIG={directory}/bin/pg_config", "CC=gcc", "install")


@cached
def wagtail(directory: Path) -> None:
    call(sys.executable, "-m", "venv", directory)
    call(directory / "bin/pip", "install", "wagtail~=7.0", "psycopg[binary]")
    (directory / "site").mkdir()
    call(directory / "bin/wagtail", "start", "website", directory / "site")
