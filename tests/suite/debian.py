"""Run programs of other Debian releases on this host, without a change to its packages or apt sources."""

import fcntl
import functools
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.suite.servers import INSTALL_LIMIT_S, NEWEST

CACHE = Path(sys.prefix, "real").resolve()


def call(*argv: object, **options) -> str:
    done = subprocess.run(list(map(str, argv)), capture_output=True, timeout=INSTALL_LIMIT_S, check=False, **options)
    assert done.returncode == 0, f"{argv}\n{(done.stdout[-2000:] + done.stderr[-4000:]).decode(errors='replace')}"
    return done.stdout.decode(errors="backslashreplace")


def cached(build: Callable[..., None]) -> Callable[..., Path]:
    """Turn a function that fills a directory into one that returns it. An interrupted build starts again."""

    @functools.wraps(build)
    def directory(*arguments: object) -> Path:
        path = CACHE / "-".join(map(str, (build.__name__.strip("_"), *arguments)))
        CACHE.mkdir(exist_ok=True)
        with Path(f"{path}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not (path / "built").exists():
                shutil.rmtree(path, ignore_errors=True)
                path.mkdir()
                build(path, *arguments)
                (path / "built").touch()
        return path

    return directory


def _mirror(suite: str) -> str:
    label = "Debian-Security" if suite.endswith("-security") else "Debian"
    mirrors = call("apt-get", "indextargets", "--format", "$(REPO_URI)", f"Label: {label}").split()
    assert mirrors, f"apt knows no {label} mirror; these tests need a Debian host on which `apt-get update` has run"
    return mirrors[0]


def private_apt(home: Path, *entries: tuple[str, str]) -> tuple[str, ...]:
    """Return apt's options for the host's Debian mirror, with its state in `home`. An entry is a type and a suite."""
    (home / "lists/partial").mkdir(parents=True, exist_ok=True)
    (home / "status").touch()
    (home / "sources.list").write_text("".join(f"{kind} {_mirror(suite)} {suite} main\n" for kind, suite in entries))
    places = {"Etc::SourceList": "sources.list", "Etc::SourceParts": "none", "State::status": "status"}
    places |= {"State": "", "Cache": "", "Cache::pkgcache": "pkgcache.bin"}
    options = ("-qq", "-oAcquire::Languages=none", *(f"-oDir::{name}={home / place}" for name, place in places.items()))
    call("apt-get", *options, "update", "--error-on=any")
    return options


def unpack(apt: Sequence[str], directory: Path, programs: str, *packages: str) -> None:
    """Unpack packages with their own libraries, and link the programs that match the pattern into `directory`/path."""
    with TemporaryDirectory() as downloads:
        options = ("--download-only", "--no-install-recommends", f"-oDir::Cache::archives={downloads}")
        call("apt-get", *apt, "install", *options, *packages)
        for package in Path(downloads).glob("*.deb"):
            call("dpkg", "-x", package, directory)
    (loader,) = directory.glob("usr/lib/*/ld-linux*")
    (directory / "path").mkdir()
    for program in directory.glob(programs):
        call("patchelf", "--set-interpreter", loader, program)
        call("patchelf", "--force-rpath", "--set-rpath", loader.parent, program)
        (directory / "path" / program.name).symlink_to(program)


@cached
def _newest(directory: Path, name: str) -> None:
    with TemporaryDirectory() as home:
        apt = private_apt(Path(home), ("deb", "sid"), ("deb", "experimental"))
        programs, packages = f"usr/*bin/{name}", [name]
        if name == "postgres":
            majors = set(map(int, re.findall(r"(?m)^postgresql-(\d+)$", call("apt-cache", *apt, "pkgnames", name))))
            assert NEWEST in majors, f"Debian has only PostgreSQL {sorted(majors)}; raise NEWEST in servers.py"
            if max(majors) > NEWEST:
                print(f"dev: WARNING: testing PostgreSQL {NEWEST}, although Debian has {max(majors)}", file=sys.stderr)
            programs = f"usr/lib/postgresql/{NEWEST}/bin/*"
            packages = [f"postgresql-{NEWEST}", f"postgresql-client-{NEWEST}", "libpq5"]
        versions = {each: call("apt-cache", *apt, "madison", each).split("|")[1].strip() for each in packages}
        unpack(apt, directory, programs, *map("=".join, versions.items()))
        if name == "postgres":  # the headers, without the compilers that their package depends on
            call("apt-get", *apt, "download", f"postgresql-server-dev-{NEWEST}={versions[packages[0]]}", cwd=home)
            call("dpkg", "-x", *Path(home).glob("*.deb"), directory)


def newest_program(name: str) -> Path:
    """Return postgres, pgbackrest, pgbouncer or haproxy from Debian unstable or experimental, installed only once."""
    return _newest(name) / "path" / name


@cached
def _stable_pgbouncer(directory: Path) -> None:
    with TemporaryDirectory() as home:
        unpack(private_apt(Path(home), ("deb", "trixie")), directory, "usr/sbin/pgbouncer", "pgbouncer")


def stable_pgbouncer() -> Path:
    """Return PgBouncer 1.24 from Debian 13, installed only once."""
    return _stable_pgbouncer() / "path/pgbouncer"
