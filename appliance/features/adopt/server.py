"""Read the settings and the replication state of a running server that the appliance has not started."""

import json
import os
import re
import time
from collections.abc import Iterator, Mapping
from contextlib import closing
from dataclasses import field
from pathlib import Path
from typing import Any

import psutil
from psycopg.conninfo import conninfo_to_dict

from appliance.features.adopt.parameters import FileEntry, Parameter, file_errors, in_force, unapplied
from appliance.frozen import frozen
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.client.foreign_server import by_name, socket_of, standby_name
from appliance.postgres.config.auto_conf import AUTO_CONF
from appliance.postgres.config.settings import SUPERUSER
from appliance.postgres.datadir.directory import postmaster_pid
from appliance.postgres.util.errors import PostgresError

_LIMIT_S = 5.0
_INCLUDE_DEPTH = 10
"""PostgreSQL's own limit."""
_FACTS = """
SELECT json_build_object(
  'settings', (SELECT json_agg(json_build_array(
      lower(name), current_setting(name), source, boot_val, reset_val, unit, context)) FROM pg_catalog.pg_settings),
  'files', (SELECT json_agg(json_build_array(
      lower(name), setting, current_setting(name, true), error, sourcefile, sourceline) ORDER BY seqno)
      FROM pg_catalog.pg_file_settings),
  'loaded_at', extract(epoch FROM pg_conf_load_time()),
  'hba_errors', (SELECT json_agg('line ' || line_number || ': ' || error)
      FROM pg_catalog.pg_hba_file_rules WHERE error IS NOT NULL),
  'standby', pg_is_in_recovery(),
  'identifier', (SELECT system_identifier::text FROM pg_control_system()),
  'timeline', CASE WHEN pg_is_in_recovery() THEN coalesce(
      (SELECT nullif(received_tli, 0) FROM pg_catalog.pg_stat_wal_receiver),
      (SELECT timeline_id FROM pg_control_checkpoint()))
    ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int END,
  'streaming', EXISTS (SELECT FROM pg_catalog.pg_stat_wal_receiver WHERE status = 'streaming'),
  'senders', (SELECT json_agg(json_build_array(application_name, sync_state))
      FROM pg_catalog.pg_stat_replication WHERE state = 'streaming'),
  'slots', (SELECT json_object_agg(slot_name, slot_type) FROM pg_catalog.pg_replication_slots WHERE NOT temporary)
)
"""


@frozen
class Server:
    data_dir: Path
    socket_dir: Path
    running: Mapping[str, str]
    """the value of every parameter, by name in lower case"""
    configured: frozenset[str]
    """the parameters that a file or the command line sets"""
    pending: tuple[str, ...]
    """the parameters that a reload or a restart would change"""
    hba_errors: tuple[str, ...]
    standby: bool
    system_identifier: str
    timeline: int
    streaming: bool
    senders: Mapping[str, tuple[str, ...]]
    slots: Mapping[str, str]
    """physical or logical, by name"""
    file_errors: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)

    @property
    def major(self) -> int:
        return int(self.running["server_version_num"]) // 10000

    @property
    def application_name(self) -> str:
        return standby_name(self.running["primary_conninfo"], self.running["cluster_name"])

    @property
    def client_ca(self) -> Path | None:
        file = self.running["ssl_ca_file"]
        return self.data_dir / file if file and self.running["ssl"] == "on" else None

    def lines(self, parameter: str) -> tuple[str, ...]:
        """Return the rules in `hba_file` or `ident_file`, with included files in place. Raises OSError."""
        return tuple(_rules(Path(self.running[parameter]), _INCLUDE_DEPTH if self.major >= 16 else 0))


def local_conninfo(data_dir: Path) -> str:
    """Return a connection string for the superuser. Raises PostgresError if there is no socket to connect to."""
    if postmaster_pid(data_dir) is None:
        raise PostgresError(f"no PostgreSQL server is running in {data_dir}; start it with its present manager")
    if (socket := socket_of(data_dir)) is None:
        raise PostgresError("the server has no Unix socket; set unix_socket_directories, and restart it")
    place = {"host": str(socket[0]), "port": str(socket[1]), "user": SUPERUSER, "dbname": "postgres"}
    return keywords({**place, "application_name": "appliance", "client_encoding": "UTF8"})


def read_server(data_dir: Path) -> Server:
    """Query the server as the current user. Raises PostgresError, or OSError for another user's directory."""
    conninfo = local_conninfo(data_dir)
    try:
        # Each setting of the session hides the server's own, so it has only the one that keeps owners' functions out.
        login = f"{conninfo} options='-c search_path=pg_catalog'"
        until_s = time.monotonic() + _LIMIT_S
        with closing(SqlConnection.connect_with_reserve(login, until_s, inherits=True)) as session:
            ((answer,),) = session.ask(_FACTS, (), until_s)
    except PostgresError as error:
        raise PostgresError(
            f"cannot query the server as superuser {SUPERUSER} in database postgres ({error}); create both, and put"
            f" `local all {SUPERUSER} peer` first in pg_hba.conf"
        ) from error
    facts: dict[str, Any] = json.loads(answer or "")
    parameters, entries = (
        [Parameter(*row) for row in facts["settings"]],
        [FileEntry(*row) for row in facts["files"] or ()],
    )
    arguments, environment = _process(data_dir)
    running, configured = in_force(parameters, entries, arguments, environment)
    files = {running["config_file"], str(data_dir / AUTO_CONF), *(entry.file or "" for entry in entries)}
    edited = any(os.path.exists(file) and os.stat(file).st_ctime > facts["loaded_at"] for file in files)
    return Server(
        data_dir=data_dir,
        socket_dir=Path(str(conninfo_to_dict(conninfo)["host"])).resolve(),
        running=running,
        configured=configured,
        pending=unapplied(parameters, entries, edited=edited, patroni=(data_dir / "patroni.dynamic.json").exists()),
        hba_errors=tuple(facts["hba_errors"] or ()),
        standby=facts["standby"],
        system_identifier=facts["identifier"],
        timeline=facts["timeline"],
        streaming=facts["streaming"],
        senders=by_name(facts["senders"] or []),
        slots=facts["slots"] or {},
        file_errors=file_errors(entries),
        environment=environment,
    )


def _process(data_dir: Path) -> tuple[list[str], dict[str, str]]:
    """Return the postmaster's arguments and environment. Only its children overwrite theirs with a process title."""
    try:
        process = psutil.Process(postmaster_pid(data_dir) or 0)
        return process.cmdline(), process.environ()
    except psutil.Error as error:
        raise PostgresError(f"cannot read the environment of the server in {data_dir}: {error}") from error


def _rules(file: Path, depth: int) -> Iterator[str]:
    """https://www.postgresql.org/docs/current/auth-pg-hba-conf.html"""
    try:
        text = file.read_text(errors="replace")
    except FileNotFoundError:  # as with include_if_exists, or a missing pg_ident.conf
        return
    for line in re.sub(r"\\\r?\n", "", text).split("\n"):
        words = re.findall(r'(?:"[^"]*"?|[^\s"#])+|#.*', line)
        words = [word for word in words if not word.startswith("#")]
        if depth and len(words) == 2 and words[0] in {"include", "include_if_exists", "include_dir"}:
            path = file.parent / words[1].replace('"', "")
            files = sorted(path.glob("[!.]*.conf")) if words[0] == "include_dir" else [path]
            yield from (rule for included in files for rule in _rules(included, depth - 1))
        elif words:
            yield " ".join(_with_absolute_lists(word, file.parent) for word in words)


def _with_absolute_lists(word: str, directory: Path) -> str:
    """`@FILE` is relative to the file that names it, and the appliance's file is elsewhere."""
    return word if '"' in word else re.sub(r"(^|,)@(?!/)", lambda found: f"{found[1]}@{directory}/", word)


def command_line(options: str, data_dir: Path) -> list[str]:
    """Parse postmaster.opts. PostgreSQL puts every argument in double quotes, and escapes nothing."""
    program, _, arguments = options.strip().partition(' "')
    words = arguments.removesuffix('"').split('" "') if arguments else []
    named = any(word.startswith("-D") for word in words)
    if "-D" in words[:-1] and not Path(words[words.index("-D") + 1]).is_absolute():
        words[words.index("-D") + 1] = str(data_dir)
    return [program, *words, *(() if named else ("-D", str(data_dir)))]
