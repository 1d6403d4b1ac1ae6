"""A server without a cluster manager: one of Debian's clusters, or any data directory. The others extend it."""

import os
import re
import shlex
import sys
from collections.abc import Collection, Mapping
from dataclasses import field
from pathlib import Path

import psutil

from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say
from appliance.features.adopt.managers import host
from appliance.features.adopt.managers.host import Record
from appliance.features.adopt.server import Server, command_line
from appliance.frozen import frozen
from appliance.postgres.client.foreign_server import synchronous_rule
from appliance.postgres.config.originals import OPTIONS, Originals
from appliance.postgres.datadir.directory import postmaster_pid
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.files import write_atomically

DEBIAN = Path(os.environ.get("PG_CLUSTER_CONF_ROOT") or "/etc/postgresql")
_DISABLED = "# pg-appliance manages this server. `appliance adopt undo` restores this file.\ndisabled\n"
_NO_TIMEOUT_S = "10000000"
"""For pg_ctl, which is ended if the server stands still."""


@frozen
class Described:
    """What a manager's own configuration contributes to node.yml."""

    name: str = ""
    cluster: str = ""
    hosts: Mapping[str, str] = field(default_factory=dict)
    """by member"""
    node: Mapping[str, object] = field(default_factory=dict)
    """further keys of node.yml"""
    document: Mapping[str, object] = field(default_factory=dict)
    not_kept: Mapping[str, str] = field(default_factory=dict)
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)
    """of the manager's own process, which its callbacks inherit"""


@frozen
class Return:
    """What `adopt undo` knows when it returns this host's server."""

    member: str
    primary: str
    primary_address: str
    members: tuple[str, ...]
    """all that return to the old manager"""
    slot: str
    restarted: bool
    """the primary has been restarted under its guard"""
    failed_over: bool
    """the primary has changed since the adoption, and may have changed back"""
    appliance_slots: tuple[str, ...] = ()
    """the slots that the appliance may have created"""
    old_slots: tuple[str, ...] = ()
    """the slots that the members used before the adoption"""
    left_out: bool = False
    """this host's standby was not adopted"""


class Plain:
    variables: Mapping[str, str] = {}
    """`postgresql.environment`, for a server that `adopt undo` starts with pg_ctl"""
    accepts_new_roles = False
    """Whether an undo is possible under another primary. Otherwise each standby gets its original slot back."""
    accepts_clone = False
    """Whether it configures a server that the appliance has cloned, and that has no original files."""

    def __init__(self, data_dir: Path) -> None:
        self.data_dir = data_dir

    def describe(self, server: Server) -> Described:
        """A fixed `synchronous_standby_names` blocks commits without standbys, as strict mode does."""
        count, quorum = synchronous_rule(server.running["synchronous_standby_names"])
        if count:
            mode = "quorum" if quorum else "on"
            return Described(
                document={"synchronous_mode": mode, "synchronous_node_count": count, "synchronous_mode_strict": True}
            )
        alone = not server.standby and not server.senders and server.running["synchronous_commit"] == "on"
        return Described(document={} if alone else {"synchronous_mode": "off"})

    def check(self, members: Collection[str]) -> None:
        """Fail with exit code 4 if the manager is in a state that cannot be adopted. Change nothing."""

    def pause(self, record: Record, released: Collection[str]) -> None:
        """Stop automatic failover on all hosts, and verify that."""

    def resume(self) -> None:
        """Reverse `pause`."""

    def release(self, record: Record, config_file: Path) -> None:
        """Keep everything on this host from starting or stopping the server. `config_file` is the server's."""
        pid = postmaster_pid(self.data_dir)
        if pid is not None and (unit := host.unit_of(pid, "postgresql")) not in {"", record.daemon_unit}:
            record.server_unit = unit
            record.store()
        start_conf = config_file.with_name("start.conf")
        if record.start_conf or start_conf.exists():
            record.start_conf = record.start_conf or str(start_conf)
            record.retire(Path(record.start_conf))
            write_atomically(Path(record.start_conf), _DISABLED)
            Path(record.start_conf).chmod(0o644)
        if record.server_unit:
            record.mask(record.server_unit)

    def take_back(self, record: Record, originals: Originals, binaries: Binaries, how: Return) -> None:
        """Return the server, once the node process has ended."""
        if not host.has_data(self.data_dir):  # the saved files would keep pg_basebackup from using the directory
            hint = "  put the data directory back and run the command again, or return this host by hand"
            where = '  see "A host that missed the undo" in docs/how-to/migrate-from-patroni.md'
            raise CommandError(Code.FAILED, f"{self.data_dir} has no database to return", (hint, where))
        self.stop_if_guarded(binaries)
        with host.as_owner(self.data_dir):
            originals.restore()
            originals.remove_authentication()
            self.adjust(originals, how)
        record.reverse()
        if postmaster_pid(self.data_dir) is None:
            self.start(record, originals, binaries)

    def adjust(self, originals: Originals, how: Return) -> None:
        """Adapt the restored files to the present roles."""

    def stop_if_guarded(self, binaries: Binaries) -> None:
        """Stop the server if a node has started it."""
        pid = postmaster_pid(self.data_dir)
        parent = None if pid is None else psutil.Process(pid).parent()
        if parent is not None and any("appliance.guard" in word for word in parent.cmdline()):
            stop = [binaries.tool("pg_ctl"), "stop", "-D", str(self.data_dir), "-m", "fast", "-t", _NO_TIMEOUT_S]
            host.run(stop, owner=self.data_dir, server=self.data_dir)

    def start(self, record: Record, originals: Originals, binaries: Binaries) -> None:
        debian = Path(record.start_conf).parent
        if record.server_unit:
            host.run(["systemctl", "restart", record.server_unit], server=self.data_dir)
        elif record.start_conf and debian.parent.parent == DEBIAN:
            host.run(["pg_ctlcluster", debian.parent.name, debian.name, "start"], server=self.data_dir)
        else:
            with host.as_owner(self.data_dir):
                saved = originals.directory / OPTIONS
                text = (saved if saved.exists() else self.data_dir / OPTIONS).read_text()
            log, options = self.data_dir / "postgres.log", shlex.join(command_line(text, self.data_dir)[1:])
            start = [binaries.tool("pg_ctl"), "start", "-D", str(self.data_dir), "-l", str(log), "-t", _NO_TIMEOUT_S]
            host.run([*start, "-o", options], owner=self.data_dir, variables=self.variables, server=self.data_dir)
            say(sys.stderr, f"  started PostgreSQL with pg_ctl; its output goes to {log}")
        host.wait_for(lambda: postmaster_pid(self.data_dir), "PostgreSQL to start")


def debian_data_dir(cluster: str) -> Path:
    """Return the data directory of a cluster that `pg_lsclusters` lists, given as VERSION/NAME."""
    if not re.fullmatch(r"\d+/[\w.-]+", cluster):
        raise CommandError(Code.USAGE, f"--debian: {cluster!r} is not VERSION/NAME; use for example 15/main")
    if not (DEBIAN / cluster / "postgresql.conf").exists():
        raise CommandError(Code.USAGE, f"--debian: there is no {DEBIAN / cluster}; `pg_lsclusters` lists the clusters")
    return Path(host.run(["pg_conftool", "--short", *cluster.split("/"), "show", "data_directory"]))


def start_daemon(record: Record, name: str) -> None:
    """Start the old manager's process, or ask the operator to if it had no unit."""
    if record.daemon_unit:
        host.systemctl("restart", record.daemon_unit)
    else:
        say(sys.stderr, f"  {name} had no systemd unit: start it on this host now, as you usually do")
