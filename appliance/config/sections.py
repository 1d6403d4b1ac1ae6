"""The sections of `node.yml`: their keys, types and units."""

import re
from collections.abc import Mapping
from ipaddress import ip_network
from pathlib import Path
from typing import Annotated, Literal

from pydantic import AfterValidator, Field, StrictBool, field_validator, model_validator

from appliance.cluster import config_input, spelling
from appliance.cluster.addresses import is_host
from appliance.cluster.config_parsers import parameters, program_options
from appliance.config.parsers import (
    AbsolutePath,
    Basebackup,
    ElectionTimeout,
    Interval,
    Listen,
    ListenList,
    Program,
    Reachable,
    Seconds,
    SegmentMb,
    SqlName,
    Timeout,
    Url,
    Vip,
    WatchdogMode,
)
from appliance.config.section import Section
from appliance.postgres.config.unix_socket import socket_file

_LOCALE = "a locale that `locale -a` lists"
_INITDB_OWN = {
    **dict.fromkeys(("auth", "auth-host", "auth-local"), "use postgresql.pg_hba in the cluster configuration"),
    **dict.fromkeys(("username", "pwfile", "lc-messages"), "remove it"),
    "pgdata": "use postgresql.data_dir",
    "waldir": "use postgresql.wal_dir",
}
_Role = Annotated[str, Field(pattern=r"^[A-Za-z0-9_][A-Za-z0-9_.@$-]{0,62}$")]


class RaftSection(Section):
    listen: Listen = Field("0.0.0.0:7400", description="host:port")
    advertise: Reachable | None = Field(None, description="host:port at which the other nodes reach this one")
    dir: AbsolutePath = Field(description="an absolute path")
    election_timeout: ElectionTimeout = Field((0.5, 1.0), description="two durations, like [500ms, 1s]")
    """seconds: shortest and longest time without a Raft leader before this node starts a Raft election"""


def _allowed(entry: str) -> str:
    """Accept an address, a network or a host name."""
    try:
        ip_network(entry, strict=False)
    except ValueError:
        if not is_host(entry):
            raise ValueError(
                f"{entry!r} is not an address, a network or a host name; write for example 10.0.0.5, 10.0.0.0/24 or"
                " admin.example.com, without a port"
            ) from None
    return entry


class HttpSection(Section):
    listen: Listen = Field("0.0.0.0:8008", description="host:port")
    advertise: Reachable | None = Field(None, description="host:port at which clients and other nodes reach the API")
    socket: AbsolutePath = Field(description="an absolute path")
    token_file: AbsolutePath = Field(description="an absolute path")
    tls: StrictBool = Field(False, description="true or false, without quotes")
    client_certificates: StrictBool = Field(True, description="true, or false to ask clients for none")
    open: Literal["all", "monitoring", "health", "none"] = Field(
        "monitoring", description="all, monitoring, health or none"
    )
    rate_limit: int = Field(
        200, strict=True, ge=0, description="requests per second from one address, or 0 for no limit"
    )
    queries: AbsolutePath | None = Field(None, description="an absolute path, like /etc/appliance/queries.yml")
    allowlist: tuple[Annotated[str, AfterValidator(_allowed)], ...] = Field(
        (), description="a list of addresses, networks and host names"
    )
    allowlist_include_members: StrictBool = Field(False, description="true or false")


class CallbacksSection(Section):
    """Each callback receives the event name, the role (primary or replica) and the cluster name."""

    on_start: Program | None = Field(None, description="a command line that starts with an absolute path")
    on_stop: Program | None = Field(None, description="a command line that starts with an absolute path")
    on_restart: Program | None = Field(None, description="a command line that starts with an absolute path")
    on_reload: Program | None = Field(None, description="a command line that starts with an absolute path")
    on_role_change: Program | None = Field(None, description="a command line that starts with an absolute path")
    timeout: Timeout = Field(60.0, description="a duration, like 60s")
    primary_role: Literal["primary", "master"] = Field("primary", description="primary, or master as in Patroni 3")

    @property
    def programs(self) -> Mapping[str, tuple[str, ...]]:
        """The configured callbacks by event."""
        given = {name: getattr(self, name) for name in type(self).model_fields if name.startswith("on_")}
        return {name: program for name, program in given.items() if program is not None}


NO_CALLBACKS = CallbacksSection.model_construct()


def variable_problem(name: str, value: object) -> str:
    """Return why `postgresql.environment` cannot have this variable, without its value; empty if it can."""
    if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_.-]*", name):
        return "is not a valid variable name"
    if not isinstance(value, str) or re.search(r"[\0\ud800-\udfff]", value):
        return "its value is not text; write it in quotes and in UTF-8"
    if re.fullmatch(
        "PG(PASSWORD|HOSTADDR|SERVICE|OPTIONS|CHANNELBINDING|TARGETSESSIONATTRS|(SSL|GSS|REQUIRE).*)", name
    ):
        return "would change the connections between the members; set it in the command that needs it"
    if re.fullmatch("LANG|LANGUAGE|LC_.*|NOTIFY_SOCKET|CREDENTIALS_DIRECTORY", name):
        return "is set by the node or its unit; set it in the command that needs it"
    return ""


class PostgresqlSection(Section):
    listen: ListenList = Field("0.0.0.0:5432", description="host:port, or host,host:port")
    advertise: Reachable | None = Field(None, description="host:port at which clients and standbys reach PostgreSQL")
    data_dir: AbsolutePath = Field(description="an absolute path")
    wal_dir: AbsolutePath | None = Field(None, description="an absolute path outside the data directory")
    bin_dir: AbsolutePath | None = Field(None, description="an absolute path, like /usr/lib/postgresql/17/bin")
    bin_dirs: Mapping[int, AbsolutePath] = Field({}, description="paths by major version, like {17: /opt/pg17/bin}")
    socket_dir: AbsolutePath = Field(description="an absolute path")
    parameters: Mapping[str, str] = Field({}, description="PostgreSQL parameters that are local to this node")
    memory_mb: int = Field(0, ge=0, strict=True, description="a number of megabytes, like 8192")
    environment: Mapping[str, str] = Field({}, repr=False, description="variable names, each with a text")
    client_ca: AbsolutePath | None = Field(None, description="the absolute path of the CAs of client certificates")
    basebackup: Basebackup = Field((), description="options of pg_basebackup, like {max-rate: 100M}")
    prewarm_interval: Interval = Field(300.0, description="a duration, like 5min, or off")
    """seconds; 0: off"""
    pre_promote: Program | None = Field(None, description="a command line that starts with an absolute path")
    before_stop: Program | None = Field(None, description="a command line that starts with an absolute path")
    callbacks: CallbacksSection = Field(
        NO_CALLBACKS, description="a section with on_start, on_stop, on_role_change and so on"
    )

    @field_validator("parameters", mode="before")
    @classmethod
    def _as_postgresql_writes_them(cls, value: object) -> Mapping[str, str]:
        given = value or {}
        if not isinstance(given, Mapping):
            return parameters("postgresql.parameters", given)
        for problem in config_input.ambiguities({"postgresql": {"parameters": given}}):
            raise ValueError(problem)
        kept = {name: config_input.ungrouped(name, v) for name, v in given.items() if v is not None}
        return parameters("postgresql.parameters", kept)

    @field_validator("environment", mode="before")
    @classmethod
    def _usable_variables(cls, value: object) -> Mapping[str, object]:
        if not isinstance(value, Mapping):
            raise ValueError("postgresql.environment: is not a mapping; write NAME: value")
        variables = {str(name): spelling.text(text) for name, text in value.items()}
        for name, text in variables.items():
            if problem := variable_problem(name, text):
                raise ValueError(f"postgresql.environment.{name}: {problem}")
        return variables

    @property
    def listen_hosts(self) -> tuple[str, ...]:
        hosts = self.listen.rpartition(":")[0].split(",")
        return tuple(host.strip().removeprefix("[").removesuffix("]") for host in hosts)

    @property
    def port(self) -> int:
        return int(self.listen.rpartition(":")[2])

    @property
    def socket(self) -> Path:
        return socket_file(self.socket_dir, self.port)


class InitdbSection(Section):
    locale: str = Field("C.UTF-8", description=_LOCALE)
    encoding: str = Field("UTF8", description="a PostgreSQL encoding, like UTF8")
    wal_segsize: SegmentMb = Field(16, alias="wal-segsize", description="a power of two, like 16MB")
    """MB"""
    locale_provider: Literal["libc", "icu", "builtin"] | None = Field(
        None, alias="locale-provider", description="libc, icu or builtin"
    )
    icu_locale: str = Field("", alias="icu-locale", description="an ICU locale, like de-DE")
    icu_rules: str = Field("", alias="icu-rules", description="ICU collation rules")
    builtin_locale: str = Field("", alias="builtin-locale", description="C or C.UTF-8")
    lc_collate: str = Field("", alias="lc-collate", description=_LOCALE)
    lc_ctype: str = Field("", alias="lc-ctype", description=_LOCALE)
    lc_monetary: str = Field("", alias="lc-monetary", description=_LOCALE)
    lc_numeric: str = Field("", alias="lc-numeric", description=_LOCALE)
    lc_time: str = Field("", alias="lc-time", description=_LOCALE)
    text_search_config: str = Field("", alias="text-search-config", description="a configuration, like english")
    allow_group_access: StrictBool = Field(False, alias="allow-group-access", description="true or false")
    data_checksums: StrictBool = Field(True, alias="data-checksums", description="true")

    @model_validator(mode="before")
    @classmethod
    def _may_be_a_list(cls, given: object) -> object:
        options = program_options("initdb", given)
        for name in sorted(options.keys() & _INITDB_OWN.keys()):
            raise ValueError(f"initdb.{name}: is set by the appliance; {_INITDB_OWN[name]}")
        if options.get("allow-group-access", False) is None:  # in Patroni, an option without a value is a flag
            options["allow-group-access"] = True
        return options

    @field_validator("data_checksums")
    @classmethod
    def _always_on(cls, value: bool) -> bool:
        if not value:
            raise ValueError("a new cluster always has data checksums; remove it")
        return value

    @property
    def arguments(self) -> tuple[str, ...]:
        """The arguments of initdb for the options that are not passed in any case."""
        always = {"locale", "encoding", "wal_segsize", "data_checksums"}
        given = self.model_dump(by_alias=True, exclude=always, exclude_defaults=True)
        return tuple(f"--{name}" if value is True else f"--{name}={value}" for name, value in given.items())


class ApplicationSection(Section):
    user: SqlName = Field(description="a role name, like app")
    database: SqlName = Field(description="a database name, like app")


class BootstrapSection(Section):
    config: Mapping[str, object] = Field({}, description="a section with cluster configuration settings")
    application: ApplicationSection | None = Field(None, description="a section with user, database")
    restore: Program | None = Field(None, description="a command line that starts with an absolute path")
    post_bootstrap: Program | None = Field(None, description="a command line that starts with an absolute path")
    tune: StrictBool = Field(default=False, description="true or false")
    instances: int = Field(1, ge=1, strict=True, description="a number of PostgreSQL servers, like 2")


class AdoptSection(Section):
    """Written by `appliance adopt plan`."""

    source: Literal["patroni", "repmgr", "debian", "pgdata"] = Field(
        alias="from", description="patroni, repmgr, debian or pgdata"
    )
    file: AbsolutePath | None = Field(None, description="the absolute path of the old manager's configuration")
    not_kept: Mapping[str, str] = Field({}, description="settings of the old manager, each with a reason")


class SourceLoginSection(Section):
    """The roles with which a standby cluster logs in to its source. They stay out of the Raft log."""

    user: _Role = Field(description="the name of a role of the source with REPLICATION")
    rewind_user: _Role | None = Field(None, description="the name of a role of the source that may run pg_rewind")
    passfile: AbsolutePath = Field(description="the absolute path of a password file like .pgpass, with mode 0600")
    ca: AbsolutePath | None = Field(None, description="the absolute path of the source's CA certificate")


class WebhooksSection(Section):
    """Receivers of cluster events. Use the same settings on every node, because any of them can be the sender."""

    urls: tuple[Url, ...] = Field((), description="a list, like [https://hooks.example.com/shop]")
    secret_file: AbsolutePath | None = Field(None, description="the absolute path of a file with the signing secret")
    timeout: Timeout = Field(5.0, description="a duration, like 5s")


NO_WEBHOOKS = WebhooksSection.model_construct()


class VipSection(Section):
    """Virtual IPs, which move between hosts on one Ethernet segment. Identical on every node with PostgreSQL."""

    primary: Vip | None = Field(None, description="an unused address in the hosts' subnet, like 10.0.0.10")
    replica: Vip | None = Field(None, description="an unused address in the hosts' subnet, like 10.0.0.9")
    interface: str = Field("", pattern=r"^[^\s/]{0,15}$", description="a network interface, like eth0")
    """empty: the interface whose subnet contains the address"""

    @property
    def addresses(self) -> Mapping[str, str]:
        return self.model_dump(include={"primary", "replica"}, exclude_none=True)


class PgbouncerSection(Section):
    """A local PgBouncer that runs as the node's user, with the configuration from `appliance config pgbouncer`."""

    port: int = Field(6432, strict=True, ge=1, le=65535, description="a port, like 6432")
    drain_timeout: Seconds = Field(3.0, description="a duration, like 3s")
    pause_timeout: Seconds = Field(15.0, description="a duration, like 15s")


class LogSection(Section):
    level: Literal["debug", "info", "warning", "error"] = Field("info", description="debug, info, warning or error")
    format: Literal["json", "pretty", "auto"] = Field("auto", description="json, pretty or auto")
    """auto: pretty on a terminal"""


class WatchdogSection(Section):
    """`watchdog: required` is short for a section with this mode."""

    mode: WatchdogMode = Field("off", description="off, automatic or required")
    device: AbsolutePath = Field(Path("/dev/watchdog"), description="an absolute path, like /dev/watchdog")

    @model_validator(mode="before")
    @classmethod
    def _may_be_a_word(cls, given: object) -> object:
        return given if isinstance(given, Mapping) else {"mode": given}


NO_WATCHDOG = WatchdogSection.model_construct()
