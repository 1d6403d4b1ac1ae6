"""Prepare what a node needs before it runs: directories, local state, PostgreSQL's binaries and an API token.

A problem with any of them stops the process with one line that names the object, its value and the fix.
"""

import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from appliance.cluster import oldest_format
from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.config.pg_parameters import refused_locally
from appliance.ha.model.reports import FRESH_S
from appliance.input import InputError, read_secret
from appliance.node.instance.manager import state_directories
from appliance.node.instance.witness import NO_PROGRAMS, witness_problem
from appliance.node.routing.vip import VirtualIp
from appliance.node.runtime.local_state import NotesFile
from appliance.node.runtime.priority import Priorities
from appliance.node.runtime.privileges import last_capabilities
from appliance.postgres.datadir.directory import postmaster_pid
from appliance.postgres.datadir.incarnation import lay_incarnation_aside, read_incarnation
from appliance.postgres.util.binaries import Binaries, find_for
from appliance.postgres.util.files import write_atomically
from appliance.status.snapshot import NodeSnapshot


class StartError(Exception):
    """The node cannot start. The message names the object, its value and the fix."""


@contextmanager
def starting(config: NodeConfig) -> Iterator[None]:
    """Convert a file system error during startup into a one-line StartError instead of a traceback."""
    try:
        yield
    except OSError as error:
        where = error.filename or f"state_dir {config.state_dir}"
        raise StartError(f"cannot start: {where}: {error.strerror or error}") from error


def outdated_members_problem(snapshot: NodeSnapshot) -> str:
    """Return why this node cannot run beside the members that are running, or an empty string."""
    supported = {name: seen.report.format for name, seen in snapshot.reports.items() if seen.age_s <= FRESH_S}
    if outdated := oldest_format.outdated_members(snapshot.state, supported):
        return f"cannot run beside a release before 0.6.0 on {', '.join(outdated)}; {oldest_format.UPGRADE_PATH}"
    return ""


def make_directories(config: NodeConfig) -> None:
    for directory in state_directories(config):
        try:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            if not os.access(directory, os.W_OK | os.X_OK):
                raise PermissionError(13, "not writable")
        except (FileExistsError, NotADirectoryError) as error:
            raise StartError(
                f"{directory}: this path or a parent is a file, not a directory; move it, or set state_dir"
            ) from error
        except OSError as error:
            user = os.geteuid()
            raise StartError(
                f"{directory}: {error.strerror} for uid {user}; create it with that user as owner, or set state_dir"
            ) from error


def open_notes(config: NodeConfig) -> NotesFile:
    """Open notes.json, and create it on the first start.

    A lost file may have held a pledge, so the data directory loses its ID and with it its vote (R6, R13). A witness
    never pledges, and creates no file that could later be mistaken for preserved state.
    """
    path = config.state_dir / "notes.json"
    if config.role is NodeRole.WITNESS:
        return NotesFile(path)
    if not path.exists():
        _refuse_other_member(config)
        lay_incarnation_aside(config.postgresql.data_dir)
    notes = NotesFile(path)
    notes.create(read_incarnation(config.postgresql.data_dir).recovery)
    return notes


def _refuse_other_member(config: NodeConfig) -> None:
    """Keep a node that has never run from removing the ID of a data directory that another node is using."""
    data_dir = config.postgresql.data_dir
    if (config.state_dir / "guard").exists() or not read_incarnation(data_dir).id:
        return
    if pid := postmaster_pid(data_dir):
        raise StartError(
            f"postgresql.data_dir: {data_dir} is in use by the PostgreSQL of another node (pid {pid});"
            " correct data_dir or state_dir, or stop that server"
        )


def find_programs(config: NodeConfig) -> Binaries:
    """Find PostgreSQL's binaries and check node.yml's settings with them. Raises StartError or PostgresError."""
    if config.role is NodeRole.WITNESS:
        if (reason := witness_problem(config)) is not None:
            raise StartError(reason)
        return NO_PROGRAMS
    binaries = find_for(config.postgresql.data_dir, config.postgresql.bin_dir, config.postgresql.bin_dirs)
    refused = refused_locally(binaries, config)
    if refused:
        raise StartError("\n".join(refused))
    return binaries


def api_token(path: Path) -> str:
    """Return the token that authorizes changes over TCP. Create it with mode 0600 on the first start."""
    try:
        if not path.exists():
            write_atomically(path, secrets.token_urlsafe(24) + "\n")
        token = read_secret(path)
        if not token.isascii():
            raise InputError("not an ASCII text file")
    except (OSError, InputError) as error:
        why = getattr(error, "strerror", None) or error
        raise StartError(f"http.token_file: {path}: {why}; remove it to have a new token generated") from error
    if not token:
        raise StartError(f"http.token_file: {path}: file is empty; write a token into it, or remove it to generate one")
    return token


def give_privileges_up(config: NodeConfig, priorities: Priorities) -> dict[str, VirtualIp]:
    """Drop privileges. Only the VIP helpers keep network capabilities; return them by their key in node.yml."""
    vip = config.vip
    with last_capabilities(config.state_dir, priorities.run, network=vip is not None):
        return {key: VirtualIp(address, vip.interface) for key, address in vip.addresses.items()} if vip else {}
