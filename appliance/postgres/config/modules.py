"""Find the commit wait module (R5b) and the session module, and pass them to a postmaster.

No configuration file names them, so nothing else that opens a data directory or its backup needs them (decision 0070).
"""

import hashlib
import os
import re
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path

from appliance.postgres.config.settings import server_environment
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text
from appliance.postgres.util.subprocesses import run

COMMIT_WAIT = "commit_wait"
SESSIONS = "sessions"
"""A module has the name of the feature that holds its source and its trial."""
TITLES = {COMMIT_WAIT: "commit wait module", SESSIONS: "session module"}
COMMIT_WAIT_PARAMETER = "appliance.interruptible_commit"
"""pg_settings lists it only while the module is loaded."""
READ_LEASE_PARAMETER = "appliance.read_lease"
"""pg_settings lists it only while that module has the guard's read lease (R9a)."""
READ_LEASE_REVISION = 3
SESSIONS_PARAMETER = "appliance.session_module"
SESSIONS_REVISION_PARAMETER = "appliance.session_module_revision"
SESSIONS_REVISION = 4
"""That of this release's source. Revision 1 lacks the parameter."""
VARIABLE = "APPLIANCE_COMMIT_WAIT_DIR"
UNLOADABLE_PATH = re.compile(r"[\s:$]")
"""LD_PRELOAD has no way to quote these characters."""
PACKAGED = Path(sys.prefix, "lib", "pg-appliance")
_LOAD_LIMIT_S, _TRIAL_LIMIT_S = 2.0, 300.0
_CHECK_MODE_SINCE = 15


def module_path(name: str, major: int, directory: Path | None = None) -> Path:
    directory = directory or Path(os.environ.get(VARIABLE) or "/usr/local/lib/pg-appliance")
    return directory.absolute() / f"appliance_{name}-{major}.so"


def find_module(name: str, major: int) -> Path | None:
    """Prefer the host's own build, unless an upgraded package has brought a later revision."""
    found = [path for path in (module_path(name, major), module_path(name, major, PACKAGED)) if os.path.exists(path)]
    return max(found, key=revision_of, default=None)


def revision_of(module: Path) -> int:
    """Read the revision of a module without loading it. A file that names none has revision 1."""
    try:
        found = re.search(rb" module revision (\d{1,4})\.", module.read_bytes())
    except OSError:
        return 1  # its fingerprint reports the error
    return int(found[1]) if found else 1


def _name_of(module: Path) -> str:
    return module.name.removeprefix("appliance_").rpartition("-")[0]


def private_copy(module: Path, directory: Path) -> Path:
    """Return a copy for PostgreSQL to load. Raise OSError if `directory` cannot hold one.

    A write to a loaded library, as by `cp`, crashes every process that has it mapped. The copy is never written to:
    a new one is renamed over it. It needs no sync, because each start compares it.
    """
    copy = directory / module.name
    content = module.read_bytes()
    if UNLOADABLE_PATH.search(str(copy)):
        raise OSError(f"LD_PRELOAD cannot name {copy}")
    if not copy.exists() or copy.read_bytes() != content:
        directory.mkdir(mode=0o700, exist_ok=True)
        new = copy.with_suffix(".new")
        new.unlink(missing_ok=True)
        new.write_bytes(content)
        new.chmod(0o500)
        new.replace(copy)
    if not os.access(copy, os.X_OK):
        raise OSError(f"{directory} is mounted with noexec")
    return copy


def preloaded(environment: Mapping[str, str], module: Path) -> dict[str, str]:
    return {**environment, "LD_PRELOAD": f"{module}:{environment.get('LD_PRELOAD', '')}"}


def fingerprint(binaries: Binaries, module: Path) -> str:
    """Identify the module together with this build of PostgreSQL. Raises OSError."""
    server = os.stat(binaries.tool("postgres"))
    return f"{hashlib.sha256(module.read_bytes()).hexdigest()}-{server.st_size}-{int(server.st_mtime)}"


def build_record(module: Path) -> list[str]:
    """Return the digest of its source and the fingerprint that has passed the trial."""
    return (read_text(module.with_suffix(".tested")) or "").split()


def check_loads(binaries: Binaries, module: Path, limit_s: float = _LOAD_LIMIT_S) -> None:
    """Start PostgreSQL with the module up to its shared memory, as initdb's probes do. Raises PostgresError."""
    mode = ["--check"] if binaries.major >= _CHECK_MODE_SINCE else ["--boot", "-x0"]
    with tempfile.TemporaryDirectory() as directory:
        for name in ("pg_notify", "pg_dynshmem"):
            Path(directory, name).mkdir()
        Path(directory, "PG_VERSION").write_text(f"{binaries.major}\n")
        Path(directory, "postgresql.conf").write_text("shared_buffers = 1MB\nmax_connections = 10\n")
        argv, env = [binaries.tool("postgres"), *mode, "-F", "-D", directory], preloaded(server_environment(), module)
        output = run(argv, limit_s=limit_s, with_errors=True, env=env)
    if _name_of(module) == COMMIT_WAIT and "commit wait module is loaded" not in output:
        raise PostgresError("PostgreSQL does not load the module", None, output.splitlines())


def check_works(binaries: Binaries, module: Path) -> None:
    """Try the module on a scratch server. The child process cleans up even if the caller is killed."""
    trial = f"appliance.features.{_name_of(module)}.trial"
    argv = [sys.executable, "-P", "-m", trial, str(binaries.directory), str(module)]
    if problem := run(argv, limit_s=_TRIAL_LIMIT_S).strip():
        raise PostgresError(problem)


def why_unusable(name: str, binaries: Binaries) -> str:
    """Return why this PostgreSQL could not use the installed module; empty if it could. May run its trial."""
    module = find_module(name, binaries.major)
    if module is None:
        return f"the {TITLES[name]} is not installed for PostgreSQL {binaries.major}"
    try:
        if fingerprint(binaries, module) not in build_record(module):
            check_works(binaries, module)
    except (OSError, PostgresError) as error:
        return f"{module} has failed its trial: {error}"
    return ""
