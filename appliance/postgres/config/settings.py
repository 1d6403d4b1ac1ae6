"""Render PostgreSQL's configuration: the appliance's include file, client authentication and the command line.

The operator's own lines in postgresql.conf are left unchanged. The include at its end overrides them.
"""

import os
import pwd
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import field
from pathlib import Path
from types import MappingProxyType
from typing import Any, Self

from appliance.cluster.defaults import REPLICATION_PLACES, WAL_KEEP_SIZE
from appliance.cluster.pg_syntax import conf_string, quoted
from appliance.cluster.spelling import pg_boolean, pg_integer
from appliance.frozen import frozen, replace
from appliance.postgres.config.auto_conf import clean_auto_conf, foreign_auto_conf
from appliance.postgres.config.credentials import EXPORTER_ROLE, METRICS_ROLE, REPLICATION_ROLE, REWIND_ROLE
from appliance.postgres.config.include import (
    INCLUDE_FILE,
    MAIN_FILE,
    REPLICATION_FILE,
    check_not_being_written,
    include_last,
    included_last,
)
from appliance.postgres.config.ssl import Certificate
from appliance.postgres.config.unix_socket import PATH_LIMIT_BYTES, socket_file
from appliance.postgres.datadir.control import ControlData
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.environment import configured_variables
from appliance.postgres.util.errors import SettingsError
from appliance.postgres.util.files import differs, write_if_changed

SUPERUSER = "postgres"
READER_ROLE = "appliance_reader"
DEPUTY_ROLE = "appliance_deputy"
"""These two touch the users' tables in the superuser's place; see client/unprivileged.py."""
HBA_FILE = "appliance_hba.conf"
IDENT_FILE = "appliance_ident.conf"
CA_BUNDLE = "appliance_ca.crt"
"""In a Citus group: the CAs of all groups. They never enter tls.ca, where they could sign members."""
CITUS_CONNINFO = "citus.node_conninfo"
STANDBY_SIGNAL = "standby.signal"
_HEAD = "# Written by pg-appliance and overwritten by it: change the cluster's configuration instead.\n"
SYNC_VERSION = "appliance.sync_version"
"""The version of the synchronous standby set that was written. Any session can read it."""
SYNC_NAMES = "appliance.sync_names"
"""The `synchronous_standby_names` written with that version. If the loaded value differs, the set is not loaded."""
NOBODY = 'ANY 1 ("appliance: not the primary")'
"""`synchronous_standby_names` of a server that is not the elected primary. No member has this name (R5, T7)."""
HELD = "appliance.citus_admitted"
"""Set while a Citus group rejects clients: the roles that may still log in with a certificate (R30)."""
ADMITS = "appliance.admits"
"""Shows whether the hba file that was written with it accepts application connections."""
CONFIG_VERSION = "appliance.config_version"
"""The version of the cluster configuration that was written. It proves that a reload has taken effect."""
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_$]*(\.[A-Za-z_][A-Za-z0-9_$]*)*")

DEFAULTS: Mapping[str, str] = MappingProxyType(
    {
        "max_connections": "100",
        "max_locks_per_transaction": "64",
        "max_prepared_transactions": "0",
        "max_replication_slots": str(REPLICATION_PLACES),
        "max_wal_senders": str(REPLICATION_PLACES),
        "max_worker_processes": "8",
        "track_commit_timestamp": "off",
        "wal_level": "replica",
        # R15: a rewind needs the WAL back to the last common checkpoint, and slots retain it. They are limited only
        # while disk space is low, because a limit would disconnect standbys that lag behind a bulk load.
        "wal_keep_size": WAL_KEEP_SIZE,
        "max_slot_wal_keep_size": "-1",
        "password_encryption": "scram-sha-256",
        "ssl_min_protocol_version": "TLSv1.2",
        # The guard gives the postmaster a log file, so the logging collector would only add a process.
        "logging_collector": "off",
        "log_destination": "stderr",
        "lc_messages": "C",  # the node recognizes log messages only in English
        "log_line_prefix": "%m [%p] %q%u@%d ",
        # The delay before a standby retries an unreachable primary. The default of 5 s would dominate a failover. A
        # change of primary_conninfo does not wait for it (measured: 15 to 40 ms from the reload to streaming).
        "wal_retrieve_retry_interval": "500ms",
        # Detect a dead primary early. The primary's counterpart is SENDER_PATIENCE in client/conninfo.py.
        "wal_receiver_timeout": "5s",
        # Every durability guarantee depends on this, so an ALTER SYSTEM of it is reverted. Sessions may lower it.
        "synchronous_commit": "on",
    }
)
"""Defaults that the configuration may override."""

PATIENCE = "500ms"
"""How long queries may delay replay on a standby that has to vote."""
_PATIENT: Mapping[str, str] = MappingProxyType(
    {"max_standby_archive_delay": PATIENCE, "max_standby_streaming_delay": PATIENCE}
)
_WITHOUT_SOURCE: Mapping[str, str] = MappingProxyType({**_PATIENT, "wal_retrieve_retry_interval": "5s"})
"""Settings for a server without an upstream. No more WAL will arrive, and a vote waits until all is replayed (R6).

They have no effect on a primary. The retry interval only reduces log noise, as each retry logs a line; a reload
interrupts the wait.
"""

_REQUIRED: Mapping[str, str] = MappingProxyType(
    {
        "fsync": "on",
        "full_page_writes": "on",
        "hot_standby": "on",
        "recovery_target_timeline": "latest",
        # An automatic restart would expose commits that no standby has confirmed (R5a), so PostgreSQL exits instead.
        "restart_after_crash": "off",
        "wal_log_hints": "on",
    }
)
"""Settings on which the guarantees depend. A configuration that changes them is rejected."""

_NO_TARGET: Mapping[str, str] = MappingProxyType(
    {f"recovery_target{kind}": "" for kind in ("", "_lsn", "_name", "_time", "_xid")}
)
"""A target left in postgresql.conf by a restore would pause a standby's replay, and resuming would promote it."""


_OWN = frozenset(
    {
        "cluster_name", "hba_file", "ident_file", "listen_addresses", "port", "primary_conninfo", "primary_slot_name",
        "restore_command", "synchronous_standby_names", SYNC_NAMES, SYNC_VERSION, ADMITS, "unix_socket_directories",
    }
)  # fmt: skip
"""Parameters that the appliance derives from other sources than `parameters`."""

_FOREIGN = frozenset(
    {
        "config_file", "data_directory", "external_pid_file", "promote_trigger_file", "recovery_end_command",
        "recovery_target", "recovery_target_action", "recovery_target_inclusive", "recovery_target_lsn",
        "recovery_target_name", "recovery_target_time", "recovery_target_xid",
    }
)  # fmt: skip
"""Parameters that would make PostgreSQL act outside the cluster's control."""

ON_COMMAND_LINE = (
    "listen_addresses", "port", "unix_socket_directories", "cluster_name", "hba_file", "ident_file", "hot_standby",
    "restart_after_crash", "wal_log_hints", "wal_level", "max_connections", "max_worker_processes", "max_wal_senders",
    "max_replication_slots", "max_prepared_transactions", "max_locks_per_transaction", "track_commit_timestamp",
)  # fmt: skip
"""These need a restart anyway, or must never change. No file, not even ALTER SYSTEM, overrides the command line."""

_INCLUDES = frozenset({"include", "include_dir", "include_if_exists"})
"""In postgresql.auto.conf they would override every setting of the appliance."""
CONTROLLED = frozenset(DEFAULTS) | frozenset(_REQUIRED) | _OWN | _FOREIGN | _INCLUDES
_NOT_COPIED = ("primary_conninfo", "primary_slot_name", CITUS_CONNINFO)
_WITH_UPSTREAM = (*_WITHOUT_SOURCE, "recovery_min_apply_delay")
"""These change with `primary_conninfo`. In the same file, a failover needs only one write for each change."""

REFUSES_WRITES = "appliance.refuses_writes"
"""Shows whether new transactions default to read-only because disk space is low."""

_SOUND_PROTOCOLS = frozenset({"tlsv1.2", "tlsv1.3"})

UPSTREAM = (
    "primary_conninfo",
    "primary_slot_name",
    "restore_command",
    "recovery_min_apply_delay",
    "wal_retrieve_retry_interval",
)
SYNC_SET = ("synchronous_standby_names", SYNC_NAMES, SYNC_VERSION, "synchronized_standby_slots")
"""A standby must not load these alone: their version tells it that all settings of its promotion are loaded (R5)."""


@frozen
class Settings:
    """Everything that one start or reload is rendered from."""

    cluster_name: str
    """The member's name."""
    port: int
    unix_socket_dir: Path
    listen: str = "localhost"
    """PostgreSQL's listen_addresses."""
    parameters: Mapping[str, str] = field(default_factory=dict)
    hba: tuple[str, ...] = ()
    """Lines for applications; empty for the defaults. The appliance's lines come first, so it cannot be locked out."""
    ident: tuple[str, ...] = ()
    primary_conninfo: str = ""
    primary_slot_name: str = ""
    restore_command: str = ""
    """Used instead of `primary_conninfo`."""
    synchronous_standby_names: str = ""
    sync_version: int = 0
    """The version of the synchronous standby set with these names, shown as `appliance.sync_version`."""
    config_version: int = 0
    slot_wal_mb: int | None = None
    """The default of max_slot_wal_keep_size while disk space is low; None for the value in DEFAULTS."""
    refuses_writes: bool = False
    """Transactions default to read-only, because the disk is almost full."""
    admits: bool = True
    """Accept application connections. Otherwise only members and the local superuser can connect (R5a)."""
    votes: bool = True
    """The member may become primary, so without an upstream it ignores any configured replay delay."""
    certificate: Certificate | None = None
    """If set, members must connect with TLS. So must applications, unless `hba` allows otherwise."""

    source_roles: tuple[str, ...] = ()
    """In a standby cluster: the source's replication role and rewind role, with which the members log in too."""
    peer_hba: tuple[str, ...] = ()
    """Lines for the members of all Citus groups. They come before `hba`, and are behind the connection gate."""
    serves_kept: bool = False
    """The replication role may connect to every database, for the subscriptions of an upgrade's kept member."""
    peer_ca: str | None = None
    """If set, PostgreSQL trusts these CAs as well as the certificate's."""
    query_ids: bool = False
    """The default of compute_query_id is on, so that the activity history can tell statements apart."""
    last_loss: str = ""
    """The session module disconnects the pooled clients that have been connected since before this value."""

    @property
    def socket(self) -> Path:
        return socket_file(self.unix_socket_dir, self.port)

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> Self:
        lists = {name: tuple(document.get(name, ())) for name in ("hba", "ident", "source_roles", "peer_hba")}
        socket_dir, certificate = Path(document["unix_socket_dir"]), document["certificate"]
        found = Certificate.from_json(certificate) if certificate else None
        return cls(**{**document, **lists, "unix_socket_dir": socket_dir, "certificate": found})


def version_defaults(major: int) -> Mapping[str, str]:
    """Return what replaces DEFAULTS in one version. From 19 on, the same lock capacity needs twice the setting."""
    return {"max_locks_per_transaction": "128"} if major >= 19 else {}


def standby_names(k: int, members: Iterable[str], *, by_priority: bool) -> str:
    """Return a `synchronous_standby_names` value that waits for `k` of these members; empty if `k` is 0.

    PostgreSQL compares names case-insensitively and treats "*" as a wildcard, even in quotes. An empty list is an
    error, and a reload with an error keeps the previous value.
    """
    quoted_names = ", ".join(map(quoted, members))
    if k and not quoted_names:
        return NOBODY
    return f"{'FIRST' if by_priority else 'ANY'} {k} ({quoted_names})" if k else ""


def check_settings(settings: Settings) -> None:
    """Raise SettingsError for settings that are malformed or break a guarantee. PostgreSQL validates the values."""
    for name, value in settings.parameters.items():
        check_parameter(name, value)
    check_lines((*settings.hba, *settings.ident))
    if len(os.fsencode(settings.socket)) > PATH_LIMIT_BYTES:
        raise SettingsError(
            f"the socket path {settings.socket} is longer than {PATH_LIMIT_BYTES} bytes; use a shorter directory"
        )


def check_lines(lines: Iterable[str]) -> None:
    """Raise SettingsError if a pg_hba or pg_ident line contains a line break."""
    for line in lines:
        if "\n" in line or "\r" in line:
            raise SettingsError(f"a line of pg_hba or pg_ident contains a line break: {line!r}; write two lines")
        if "\0" in line:
            raise SettingsError(f"a line of pg_hba or pg_ident contains a zero byte: {line!r}; remove it")


def check_parameter(name: str, value: str) -> None:
    """Raise SettingsError for an invalid name, or for a parameter or value that would break a guarantee."""
    name = name.lower()
    if not _NAME.fullmatch(name):
        raise SettingsError(f"postgresql.parameters: {name!r} is not a valid parameter name")
    if name == "restore_command":
        where = "for members with the tag nostream, set postgresql.recovery_conf.restore_command"
        raise SettingsError(f"postgresql.parameters.{name}: is set by the appliance; {where}")
    if name in _OWN | _FOREIGN:
        raise SettingsError(f"postgresql.parameters.{name}: is set by the appliance; remove it")
    if name in _REQUIRED and not same_value(name, value, _REQUIRED[name]):
        raise SettingsError(f"postgresql.parameters.{name}: must be {_REQUIRED[name]}, not {value!r}; remove it")
    if name == "wal_level" and value.lower() == "minimal":
        raise SettingsError("postgresql.parameters.wal_level: standbys need replica or logical, not 'minimal'")
    if name == "ssl_min_protocol_version" and value.lower() not in _SOUND_PROTOCOLS:
        raise SettingsError(f"postgresql.parameters.{name}: must be TLSv1.2 or TLSv1.3, not {value!r}")
    if "\0" in value:
        raise SettingsError(f"postgresql.parameters.{name}: contains a zero byte")


def same_value(name: str, one: str, other: str) -> bool:
    """Compare two values as PostgreSQL reads them, for the parameters that the appliance has a default or rule for."""
    default = DEFAULTS.get(name) or _REQUIRED.get(name, "")
    if name == "wal_level":
        one, other = ("replica" if level.lower() in {"archive", "hot_standby"} else level for level in (one, other))
    elif default in {"on", "off"} and pg_boolean(one) is not None:
        return pg_boolean(one) == pg_boolean(other)
    elif default.isdecimal() and pg_integer(one) is not None:
        return pg_integer(one) == pg_integer(other)
    return one.lower() == other.lower()


def effective(settings: Settings, data_dir: Path, floor: ControlData | None = None) -> dict[str, str]:
    """Return every parameter that the appliance sets. `floor` is a standby's control data, which sets minimums."""
    check_settings(settings)
    fitted = {} if settings.slot_wal_mb is None else {"max_slot_wal_keep_size": f"{settings.slot_wal_mb}MB"}
    has_source = settings.primary_conninfo or settings.restore_command
    values = {
        **DEFAULTS,
        **({"wal_retrieve_retry_interval": "5s"} if settings.restore_command else {}),  # each retry runs a program
        **fitted,
        **({"compute_query_id": "on"} if settings.query_ids else {}),
        **{name.lower(): value for name, value in settings.parameters.items()},
        **_REQUIRED,
        **_NO_TARGET,
        "cluster_name": settings.cluster_name,
        "hba_file": str(data_dir / HBA_FILE),
        "ident_file": str(data_dir / IDENT_FILE),
        "listen_addresses": settings.listen,
        "port": str(settings.port),
        **({} if has_source else _WITHOUT_SOURCE),
        **({"recovery_min_apply_delay": "0"} if settings.votes and not has_source else {}),
        "primary_conninfo": settings.primary_conninfo,
        "primary_slot_name": settings.primary_slot_name,
        "restore_command": settings.restore_command,
        "synchronous_standby_names": settings.synchronous_standby_names,
        SYNC_NAMES: settings.synchronous_standby_names,
        SYNC_VERSION: str(settings.sync_version),
        CONFIG_VERSION: str(settings.config_version),
        ADMITS: "on" if settings.admits else "off",
        REFUSES_WRITES: "on" if settings.refuses_writes else "off",
        **({"appliance.last_loss": settings.last_loss} if settings.last_loss else {}),
        **({"default_transaction_read_only": "on"} if settings.refuses_writes else {}),
        "unix_socket_directories": str(settings.unix_socket_dir),
        **(settings.certificate.parameters() if settings.certificate else {}),
        **({} if settings.peer_ca is None else {"ssl_ca_file": CA_BUNDLE}),
    }
    return {**values, **_raised(values, floor)}


def _raised(values: Mapping[str, str], floor: ControlData | None) -> dict[str, str]:
    least = needed(floor) if floor is not None else {}
    return {name: str(number) for name, number in least.items() if (pg_integer(values[name]) or 0) < number}


def needed(floor: ControlData) -> dict[str, int]:
    """Return the minimum values that a standby needs to start, which are those that its primary had."""
    return {
        "max_connections": floor.max_connections,
        "max_worker_processes": floor.max_worker_processes,
        "max_wal_senders": floor.max_wal_senders,
        "max_prepared_transactions": floor.max_prepared_xacts,
        "max_locks_per_transaction": floor.max_locks_per_xact,
    }


def server_argv(binaries: Binaries, data_dir: Path, settings: Settings, floor: ControlData | None = None) -> list[str]:
    """Return the postmaster's command line. The files must have been written with the same arguments."""
    values = effective(settings, data_dir, floor)
    options = [part for name in ON_COMMAND_LINE for part in ("-c", f"{name}={values[name]}")]
    if os.path.exists(data_dir / "backup_label"):  # its job has synced this copy; PostgreSQL would sync each file again
        options += ["-c", "recovery_init_sync_method=syncfs"]
    return [binaries.tool("postgres"), *directory_options(data_dir), *options]


def directory_options(data_dir: Path) -> list[str]:
    """`-D` alone is not enough: `data_directory` in postgresql.conf would start another cluster instead."""
    return ["-D", str(data_dir), "-c", f"data_directory={data_dir}"]


def server_environment() -> dict[str, str]:
    """Return the postmaster's environment, without those of the node's variables that would affect PostgreSQL."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("PG", "LC_", "LANG", "NOTIFY_"))}
    # The systemd unit protects the postmaster from the OOM killer; backends must not inherit that.
    return {**kept, "LC_ALL": "C.UTF-8", "PG_OOM_ADJUST_FILE": "/proc/self/oom_score_adj", **configured_variables()}


def write_settings(
    data_dir: Path, settings: Settings, floor: ControlData | None = None, override: Path | None = None
) -> bool:
    """Write the configuration files. Return whether anything changed, so that a running PostgreSQL needs a reload.

    The file `override` is included, and emptied.
    """
    check_not_being_written(data_dir)
    rendered = _rendered(data_dir, settings, floor, override)
    changed = [write_if_changed(data_dir / name, text) for name, text in rendered.items()]
    return any([*changed, include_last(data_dir), take_back(data_dir, settings)])


def settings_differ(
    data_dir: Path, settings: Settings, floor: ControlData | None = None, override: Path | None = None
) -> bool:
    """Return whether `write_settings` would change anything."""
    rendered = _rendered(data_dir, settings, floor, override)
    return bool(overruled(data_dir, settings)) or any(differs(data_dir / name, text) for name, text in rendered.items())


def overruled(data_dir: Path, settings: Settings) -> tuple[str, ...]:
    """Return what overrides the appliance's settings, now or after a reload.

    That is the parameters set by ALTER SYSTEM, and postgresql.conf if it has lines after the include.
    """
    names = sorted(foreign_auto_conf(data_dir, _ours(data_dir, settings)))
    return tuple(names) if included_last(data_dir) else (*names, MAIN_FILE)


def take_back(data_dir: Path, settings: Settings) -> bool:
    """Revert ALTER SYSTEM settings of the appliance's parameters. Return whether there were any (R5, R6, R8)."""
    return bool(clean_auto_conf(data_dir, _ours(data_dir, settings)))


def _ours(data_dir: Path, settings: Settings) -> frozenset[str]:
    """Return the parameters for which ALTER SYSTEM is reverted.

    The max_standby_*_delay parameters are excluded. An election lowers them only temporarily, and an operator's
    permanent setting would be lost. No vote depends on them, because the node terminates sessions that block replay.
    """
    return CONTROLLED | (effective(replace(settings, query_ids=False), data_dir).keys() - _PATIENT.keys())


def _rendered(data_dir: Path, settings: Settings, floor: ControlData | None, override: Path | None) -> dict[str, str]:
    values = effective(settings, data_dir, floor)
    del values["cluster_name"]  # only on the command line: a copy would use it as its application_name
    apart = (*_NOT_COPIED, *_WITH_UPSTREAM)
    private = [f"{name} = {conf_string(values.pop(name))}" for name in apart if name in values]
    if override is not None:
        private.append(f"include_if_exists {conf_string(str(override))}")
    lines = [*parameter_lines(values), f"include_if_exists '{REPLICATION_FILE}'"]
    network = "hostssl" if settings.certificate and settings.certificate.required else "host"
    return {
        **_bundle(settings),
        # Written early, so that the hba file is already closed whenever `appliance.admits` shows off.
        HBA_FILE: _file(
            [*_own_hba(settings, network), *_source_hba(settings, network), *_applications_hba(settings, network)]
        ),
        IDENT_FILE: _file([*_own_ident(), *settings.ident]),
        REPLICATION_FILE: _file(private),
        INCLUDE_FILE: _file(lines),
        # Emptied last, so that no reload in between goes back to an earlier upstream or synchronous set (R6, R8).
        **({} if override is None else {str(override): ""}),
    }


def _bundle(settings: Settings) -> dict[str, str]:
    """Keep the last file while tls.ca is unreadable, which must not keep a standby from following a new primary."""
    with suppress(OSError, ValueError):
        if settings.certificate is not None and settings.peer_ca is not None:
            return {CA_BUNDLE: f"{settings.certificate.ca.read_text()}\n{settings.peer_ca}"}
    return {}


def parameter_lines(values: Mapping[str, str]) -> list[str]:
    return [f"{name} = {conf_string(values[name])}" for name in sorted(values)]


def _file(lines: list[str]) -> str:
    return _HEAD + "".join(f"{line}\n" for line in lines)


def _own_hba(settings: Settings, network: str) -> list[str]:
    return [
        f"local all {SUPERUSER} peer map=appliance",
        f"local all {METRICS_ROLE} peer map=appliance",
        f"local postgres {EXPORTER_ROLE} peer",  # the playbooks create the role and the system user
        f"local all {READER_ROLE},{DEPUTY_ROLE} peer map=appliance",
        f"{network} replication{',all' * settings.serves_kept} {REPLICATION_ROLE} all scram-sha-256",
        f"{network} postgres {REWIND_ROLE} all scram-sha-256",
        f"host all {READER_ROLE},{DEPUTY_ROLE} all reject",  # a function can give its session's role a password
        f"local all {REPLICATION_ROLE},{REWIND_ROLE} reject",
        f"host all {REPLICATION_ROLE},{REWIND_ROLE} all reject",
    ]


def _source_hba(settings: Settings, network: str) -> list[str]:
    """The method md5 uses SCRAM if the source has stored the password that way."""
    roles = zip(("replication", "postgres"), settings.source_roles, strict=False)
    return [f'{network} {database} "{role}" all md5' for database, role in roles]


def _applications_hba(settings: Settings, network: str) -> Iterable[str]:
    """Return the lines for applications. A closed gate omits the operator's lines, which might fail to load."""
    if not settings.admits:
        return ("local all all reject", "host all all all reject")
    defaults = ("local all all scram-sha-256", f"{network} all all all scram-sha-256")
    return (*settings.peer_hba, *(settings.hba or defaults))


def _own_ident() -> list[str]:
    """Map root as well, so that `appliance psql` needs no `su`. Root could switch to PostgreSQL's user anyway."""
    users = dict.fromkeys((run_user(), "root"))
    return [
        f'appliance "{user}" {role}' for role in (SUPERUSER, METRICS_ROLE, READER_ROLE, DEPUTY_ROLE) for user in users
    ]


def run_user() -> str:
    return pwd.getpwuid(os.geteuid()).pw_name


def write_standby_signal(data_dir: Path) -> None:
    """Make the directory start as a standby from now on."""
    write_if_changed(data_dir / STANDBY_SIGNAL, "")


def write_override(path: Path, data_dir: Path, settings: Settings, names: tuple[str, ...]) -> bool:
    """Change the upstream or the synchronous standbys without a write to the data directory, whose disk may be busy.

    The data directory's files include `path`, in the state directory, last. It is emptied when they are next written.
    Write the named parameters, and return whether the file has changed.
    """
    values = {name: value for name, value in effective(settings, data_dir).items() if name in names}
    return write_if_changed(path, "".join(f"{line}\n" for line in parameter_lines(values)))
