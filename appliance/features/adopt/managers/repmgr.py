"""repmgr, through its configuration file, its tables and its command line."""

import shutil
import sys
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import psutil
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from psycopg.errors import ProgrammingError

from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say
from appliance.cluster.addresses import split_address
from appliance.features.adopt.managers import host, repmgr_config
from appliance.features.adopt.managers.host import Record
from appliance.features.adopt.managers.plain import Described, Plain, Return, start_daemon
from appliance.features.adopt.managers.repmgr_config import Registered, read_settings
from appliance.features.adopt.server import Server, local_conninfo
from appliance.frozen import replace
from appliance.postgres.client.connection import Row, ask
from appliance.postgres.config.auto_conf import AUTO_CONF
from appliance.postgres.config.originals import Originals
from appliance.postgres.config.settings import parameter_lines
from appliance.postgres.datadir.directory import postmaster_pid
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, write_atomically

_NODES = """
SELECT n.node_name, n.type, n.conninfo, n.priority, n.location, u.node_name
FROM repmgr.nodes AS n LEFT JOIN repmgr.nodes AS u ON u.node_id = n.upstream_node_id WHERE n.active ORDER BY n.node_id
"""
_LIMIT_S = 5.0
_LOCAL = "-c synchronous_commit=local"
"""No standby streams yet when the primary is returned."""


class Repmgr(Plain):
    accepts_new_roles = True

    def __init__(self, file: Path) -> None:
        self._file = file
        self._settings = read_settings(host.present(file))
        try:
            self._login = conninfo_to_dict(self._settings.get("conninfo", ""))
        except ProgrammingError as error:
            raise CommandError(Code.USAGE, f"{file}: {error}") from None
        if missing := [key for key in ("node_name", "conninfo", "data_directory") if not self._settings.get(key)]:
            raise CommandError(Code.USAGE, f"{file}: {missing[0]} is not set; is this repmgr's configuration?")
        super().__init__(Path(self._settings["data_directory"]))

    def _sql(self, query: str) -> list[Row]:
        database = self._login.get("dbname") or self._login.get("user") or "postgres"
        with host.as_owner(self.data_dir):
            return ask(
                make_conninfo(local_conninfo(self.data_dir), dbname=database, options=_LOCAL), query, limit_s=_LIMIT_S
            )

    def _repmgr(self, *words: str, check: bool = True) -> str:
        pid = postmaster_pid(self.data_dir)
        beside_server = str(Path(psutil.Process(pid).exe()).parent) if pid else ""
        places = (self._settings.get("repmgr_bindir"), self._settings.get("pg_bindir"), beside_server)
        program = shutil.which("repmgr", path=":".join(filter(None, places))) or "repmgr"
        return host.run([program, "-f", str(host.present(self._file)), *words], owner=self.data_dir, check=check)

    def _nodes(self) -> dict[str, Registered]:
        """Return the active nodes."""
        rows = ([value or "" for value in row] for row in self._sql(_NODES))
        return {
            name: Registered(kind, str(conninfo_to_dict(info).get("host", "")), int(priority), location, upstream)
            for name, kind, info, priority, location, upstream in rows
        }

    def describe(self, server: Server) -> Described:
        active, name = self._nodes(), self._settings["node_name"]
        nodes = {name: Registered("standby", "", 100, self._settings.get("location", "default"), ""), **active}
        tags = repmgr_config.tags(self._settings, nodes)
        return replace(
            super().describe(server),
            name=name,
            hosts={member: node.host for member, node in active.items()},
            node={"role": "witness"} if nodes[name].kind == "witness" else {"tags": tags},
            not_kept=repmgr_config.not_kept(self._settings, nodes),
        )

    def check(self, members: Collection[str]) -> None:
        if missing := sorted(
            name for name, node in self._nodes().items() if node.kind != "witness" and name not in members
        ):
            message = f"repmgr's node {missing[0]} is not a member; run `appliance adopt plan` there, or unregister it"
            raise CommandError(Code.REFUSED, f"{message} (adopt.server)")

    def _daemon(self) -> int | None:
        with suppress(PostgresError, psutil.Error):  # without its library there is no repmgrd
            ((pid,),) = self._sql("SELECT repmgr.get_repmgrd_pid()")
            return int(pid) if pid and pid.isdecimal() and psutil.Process(int(pid)).name() == "repmgrd" else None
        return None

    def _accepts_connections(self) -> bool:
        with suppress(PostgresError):
            return bool(self._sql("SELECT 1"))
        return False

    def pause(self, record: Record, released: Collection[str]) -> None:
        """The pause is kept in each server's memory, so it lasts until the restarts."""
        ((libraries,),) = self._sql("SHOW shared_preload_libraries")
        if "repmgr" in (libraries or "") and not released:
            record.paused = True
            record.store()
            self._repmgr("service", "pause")

    def resume(self) -> None:
        self._repmgr("service", "unpause")

    def release(self, record: Record, config_file: Path) -> None:
        pid = self._daemon()
        record.retire(self._file)
        host.stop_daemon(record, pid, "repmgrd")
        if self._nodes().get(self._settings["node_name"], ("",))[0] != "witness":
            super().release(record, config_file)

    def adjust(self, originals: Originals, how: Return) -> None:
        if not how.failed_over or how.member == how.primary:
            return
        saved, (name, port) = originals.upstream(), split_address(how.primary_address)
        login = make_conninfo(self._settings["conninfo"], user=self._settings.get("replication_user"))
        known = saved.conninfo if saved is not None and saved.conninfo else login
        conninfo = make_conninfo(known, host=name, port=port, application_name=how.member)
        lines = parameter_lines({"primary_conninfo": conninfo, "primary_slot_name": how.slot})
        write_atomically(self.data_dir / AUTO_CONF, "\n".join([read_text(self.data_dir / AUTO_CONF) or "", *lines, ""]))

    def take_back(self, record: Record, originals: Originals, binaries: Binaries, how: Return) -> None:
        if how.member in how.members:
            super().take_back(record, originals, binaries, how)
        else:  # the witness or a left-out standby, whose server was never adopted
            record.reverse()
        if how.left_out and not self._accepts_connections():
            if record.daemon:
                say(
                    sys.stderr,
                    "  warning: repmgrd was not started, because PostgreSQL does not accept connections",
                    "  once it does, start repmgrd and run `repmgr service unpause`",
                )
            return
        if how.failed_over and not how.left_out:
            self._register(how)
        if record.daemon and self._daemon() is None:
            start_daemon(record, "repmgrd")
            host.wait_for(self._daemon, "repmgrd to start")
        self._repmgr("service", "unpause", check=False)  # it reports the nodes that have not returned yet

    def _register(self, how: Return) -> None:
        """Record the new roles in repmgr's tables."""
        name, port = split_address(how.primary_address)
        if how.member == how.primary:
            self._sql("UPDATE repmgr.nodes SET active = false WHERE type = 'primary'")
            self._repmgr("primary", "register", "--force")
        elif how.member in how.members:
            self._repmgr("standby", "register", "--force")
            if not how.slot:  # as the former primary it had none, and repmgr creates it
                self._repmgr("standby", "follow")
        else:
            self._repmgr("witness", "register", "--force", "-h", name, "-p", str(port))
