"""The sections of `node.yml`: their keys, types and units."""

from collections.abc import Mapping
from pathlib import Path
from typing import Literal

from pydantic import Field, field_validator, model_validator

from appliance.cluster.config import read_policy
from appliance.config.parsers import (
    AbsolutePath,
    ElectionTimeout,
    Listen,
    ListenList,
    Program,
    Reachable,
    Seconds,
    SegmentMb,
    SqlName,
    Url,
    Vip,
    WatchdogMode,
)
from appliance.config.tags import Section
from appliance.postgres.config.unix_socket import socket_file

_MAY_BE_EMPTY = frozenset({"failover", "postgresql", "parameters"})


class RaftSection(Section):
    listen: Listen = Field("0.0.0.0:7400", description="host:port")
    advertise: Reachable | None = Field(None, description="host:port at which the other nodes reach this one")
    dir: AbsolutePath = Field(description="an absolute path")
    election_timeout: ElectionTimeout = Field((0.5, 1.0), description="two durations, like [500ms, 1s]")
    """seconds: shortest and longest time without a Raft leader before this node starts a Raft election"""


class CallbacksSection(Section):
    """Each callback receives the event name, the role (primary or replica) and the cluster name."""

    on_start: Program | None = Field(None, description="a command line that starts with an absolute path")
    on_stop: Program | None = Field(None, description="a command line that starts with an absolute path")
    on_restart: Program | None = Field(None, description="a command line that starts with an absolute path")
    on_reload: Program | None = Field(None, description="a command line that starts with an absolute path")
    on_role_change: Program | None = Field(None, description="a command line that starts with an absolute path")
    timeout: Seconds = Field(60.0, description="a duration, like 60s")

    @property
    def programs(self) -> Mapping[str, tuple[str, ...]]:
        """The configured callbacks by event."""
        given = {name: getattr(self, name) for name in type(self).model_fields if name != "timeout"}
        return {name: program for name, program in given.items() if program is not None}


NO_CALLBACKS = CallbacksSection.model_validate({})


class PostgresqlSection(Section):
    listen: ListenList = Field("0.0.0.0:5432", description="host:port, or host,host:port")
    advertise: Reachable | None = Field(None, description="host:port at which clients and standbys reach PostgreSQL")
    data_dir: AbsolutePath = Field(description="an absolute path")
    wal_dir: AbsolutePath | None = Field(None, description="an absolute path outside the data directory")
    bin_dir: AbsolutePath | None = Field(None, description="an absolute path, like /usr/lib/postgresql/17/bin")
    socket_dir: AbsolutePath = Field(description="an absolute path")
    parameters: Mapping[str, str] = Field({}, description="PostgreSQL parameters that are local to this node")
    pre_promote: Program | None = Field(None, description="a command line that starts with an absolute path")
    before_stop: Program | None = Field(None, description="a command line that starts with an absolute path")
    callbacks: CallbacksSection = Field(
        NO_CALLBACKS, description="a section with on_start, on_stop, on_role_change and so on"
    )

    @field_validator("parameters", mode="before")
    @classmethod
    def _as_postgresql_writes_them(cls, value: object) -> Mapping[str, str]:
        return read_policy({"postgresql": {"parameters": value or {}}}).parameters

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
    locale: str = Field("C.UTF-8", description="a locale that `locale -a` lists")
    encoding: str = Field("UTF8", description="a PostgreSQL encoding, like UTF8")
    wal_segsize: SegmentMb = Field(16, alias="wal-segsize", description="a power of two, like 16MB")
    """MB"""


class ApplicationSection(Section):
    user: SqlName = Field(description="a role name, like app")
    database: SqlName = Field(description="a database name, like app")


class BootstrapSection(Section):
    config: Mapping[str, object] = Field({}, description="a section with cluster configuration settings")
    application: ApplicationSection | None = Field(None, description="a section with user, database")
    restore: Program | None = Field(None, description="a command line that starts with an absolute path")
    post_bootstrap: Program | None = Field(None, description="a command line that starts with an absolute path")

    @field_validator("config", mode="before")
    @classmethod
    def _empty_sections_are_none(cls, value: object) -> object:
        """Drop sections that YAML reads as null because all their lines are commented out."""
        return _without_empty_sections(value) if isinstance(value, Mapping) else {} if value is None else value


def _without_empty_sections(settings: Mapping[str, object]) -> dict[str, object]:
    kept = {k: _without_empty_sections(v) if isinstance(v, Mapping) else v for k, v in settings.items()}
    return {key: value for key, value in kept.items() if value is not None or key not in _MAY_BE_EMPTY}


class WebhooksSection(Section):
    """Receivers of cluster events. Use the same settings on every node, because any of them can be the sender."""

    urls: tuple[Url, ...] = Field((), description="a list, like [https://hooks.example.com/shop]")
    secret_file: AbsolutePath | None = Field(None, description="the absolute path of a file with the signing secret")
    timeout: Seconds = Field(5.0, description="a duration, like 5s")


NO_WEBHOOKS = WebhooksSection.model_validate({})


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


NO_WATCHDOG = WatchdogSection.model_validate({})
