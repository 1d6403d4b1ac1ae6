"""`appliance adopt release`: retire the old manager on this host. Every step can be repeated after a kill."""

import os
import signal
import socket
import struct
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from appliance.cli.client.api import Client, Document, connect
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say
from appliance.cluster.config import merged, read_policy
from appliance.config.model import NodeConfig
from appliance.features.adopt import mapping
from appliance.features.adopt.cli import node_file, slots
from appliance.features.adopt.cli.steps import ask_first, passed, post, settled_view
from appliance.features.adopt.managers import host
from appliance.features.adopt.managers.host import Record
from appliance.features.adopt.managers.plain import Plain
from appliance.features.adopt.server import Server, read_server
from appliance.postgres.config.originals import Originals
from appliance.postgres.util.errors import PostgresError

_WHAT = "adopt release"


def release(accept: Sequence[str], *, yes: bool, dry_run: bool) -> None:
    path, config = node_file.own(_WHAT)
    manager, client, record = node_file.manager_of(config), connect(), Record.beside(path)
    view = settled_view(client)
    stages = view["adoption"]["stages"] if view["adoption"] else {}
    if manager is None or stages.get(config.name, "watched") != "watched":
        say(sys.stdout, f"✓ {config.name} has no old manager to release")
        return
    with node_file.refusing():
        _check(client, view, config, manager, accept)
        if dry_run:
            say(sys.stdout, "all checks passed; nothing was changed")
            return
        question = f"Retire the old manager on {config.name}? There is no failover until `appliance adopt` has run."
        ask_first(_WHAT, question, yes=yes)
        manager.pause(record, [name for name, stage in stages.items() if stage != "watched"])
        if not stages:
            _begin(client, config, manager, record, accept)
        server = _server(manager)
        if server is not None and config.name in client.cluster()["adoption"]["stages"]:
            _keep_own_values(client, path, config, server)
            with suppress(PostgresError):  # without the list, an undo only names the slots that are left or missing
                record.slots = slots.read(server.data_dir)
                record.store()
            with host.as_owner(server.data_dir):
                Originals(config.state_dir, server.data_dir).save_options()
        manager.release(record, Path(server.running["config_file"]) if server else manager.data_dir / "postgresql.conf")
    if config.name in (stages := client.cluster()["adoption"]["stages"]):
        passed(_WHAT, post(client, "release", config.name))
    left = sorted(name for name, stage in stages.items() if stage == "watched" and name != config.name)
    following = f"`appliance adopt release` on {', '.join(left)}" if left else "`appliance adopt`"
    say(sys.stdout, f"✓ {config.name} is released, and its server keeps running", f"Next: {following}.")


def _check(client: Client, view: Document, config: NodeConfig, manager: Plain, accept: Sequence[str]) -> None:
    if view["adoption"] is None:
        _expect_primary(config, passed(_WHAT, post(client, "begin", "", accept, dry_run=True)).body["checks"])
        manager.check([member["name"] for member in view["members"]])
    elif config.name in view["adoption"]["stages"]:
        passed(_WHAT, post(client, "release", config.name, dry_run=True))


def _expect_primary(config: NodeConfig, checks: Sequence[Document]) -> None:
    """A paused Patroni on the primary would turn synchronous commits off once the others have gone."""
    primary = next(check["candidate"] for check in checks if check["code"] == "adopt.primary")
    if primary != config.name:
        raise CommandError(Code.REFUSED, f"{_WHAT} refused: run it on the primary {primary} first (adopt.order)")


def _begin(client: Client, config: NodeConfig, manager: Plain, record: Record, accept: Sequence[str]) -> None:
    """Record the servers only now: the old manager could fail over until it was paused."""
    answer = post(client, "begin", "", accept)
    if not answer.ok and record.paused:
        manager.resume()
        Path(record.path).unlink()
    _expect_primary(config, passed(_WHAT, answer).body["checks"])
    host.wait_for(lambda: client.cluster()["adoption"], "this node to apply the Raft log", 10)


def _server(manager: Plain) -> Server | None:
    """Return None for a server that is down. Its old manager must be retired all the same."""
    try:
        with host.as_owner(manager.data_dir):
            return read_server(manager.data_dir)
    except PostgresError:
        return None


def _keep_own_values(client: Client, path: Path, config: NodeConfig, server: Server) -> None:
    """Move the parameters in which this host differs from the cluster configuration to its node.yml."""
    shared = read_policy(client.get("/api/v1/config").body["document"])
    proposed = read_policy(config.bootstrap.config)
    own = mapping.own_values(shared, proposed, server.running, tls=config.tls is not None)
    if new := {name: value for name, value in own.items() if name not in config.postgresql.parameters}:
        settings = merged(node_file.read(path), {"postgresql": {"parameters": new}})
        node_file.write(path, node_file.rendered(path, settings), path.stat().st_gid, ".before-release")
        say(sys.stderr, f"  {path}: added this host's own values of {', '.join(new)}")
    if own and (pid := node_pid(config)) is not None:
        os.kill(pid, signal.SIGHUP)


def node_pid(config: NodeConfig) -> int | None:
    """Return the process that listens on the node's Unix socket."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(2.0)
        try:
            connection.connect(str(config.http.socket))
        except (FileNotFoundError, ConnectionRefusedError):
            return None
        return int(struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0])
