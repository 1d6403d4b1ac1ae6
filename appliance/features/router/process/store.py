"""The router's options, and what it remembers across a restart."""

import json
import os
import select
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from appliance.cluster.json_values import from_json, to_json
from appliance.features.router.messages import Directory
from appliance.features.router.token import Token
from appliance.frozen import frozen, replace
from appliance.node.routing.sessions import Sessions
from appliance.postgres.util.files import write_if_changed

TOKEN_VARIABLE = "APPLIANCE_ROUTER_TOKEN"  # noqa: S105
FILE = "router.json"
_FORMAT = 1
_MAIN = f"import sys; sys.path.append(sys.argv[1]); from {__package__}.main import main; main(sys.argv[2])"


class RouterError(Exception):
    """Ends the router."""

    def __init__(self, message: str, code: int = 1) -> None:
        super().__init__(message)
        self.code = code


@frozen
class Options:
    """SIGHUP passes these to `main` of the installed release, so a new field needs a default."""

    directory: str
    host: str
    port: int
    zone: str
    max_lag_s: float
    pause_timeout_s: float
    pgbouncer: str


@frozen
class Stored:
    token: Token
    instance: str
    home: str
    """the primary site"""
    directory: Directory
    primary: str = ""
    connections: int = 0
    refuses_writes: bool = False
    sessions: Sessions = Sessions()
    """what the primary offers"""
    format: int = _FORMAT
    needs_primary: bool = False


def restart(options: Options) -> NoReturn:
    """Replace this process with a router."""
    root = str(Path(__file__).parents[4])
    os.execv(sys.executable, [sys.executable, "-PS", "-c", _MAIN, root, json.dumps(to_json(options))])  # noqa: S606


def load(directory: Path, token: Token | None) -> Stored:
    """Prefer the stored members to those of the same token, which may all have been replaced."""
    new = None if token is None else Stored(token, os.urandom(8).hex(), token.cluster, Directory(token.sites))
    try:
        match document := json.loads((directory / FILE).read_bytes()):
            case {"format": int(number)} if number > _FORMAT:
                raise RouterError(f"{directory / FILE} is from a later release; install that, or use another --dir", 2)
        stored: Stored = from_json(Stored, document)
    except (FileNotFoundError, ValueError, RecursionError) as error:
        if new is not None:
            return new
        problem = "does not exist" if isinstance(error, OSError) else "is damaged"
        raise RouterError(f"{directory / FILE} {problem}; pass a token", 2) from None
    if new is None or token == stored.token:
        return stored
    is_same_cluster = new.home in stored.directory.sites
    return replace(new, instance=stored.instance, sessions=stored.sessions if is_same_cluster else Sessions())


def save(directory: Path, stored: Stored) -> None:
    write_if_changed(directory / FILE, json.dumps(to_json(stored)))


def log(message: str) -> None:
    """Never wait for a reader of the log."""
    with suppress(OSError):
        if select.select([], [2], [], 0)[1]:
            os.write(2, f"{time.strftime('%F %T %Z')} router: {message}\n".encode(errors="replace"))
