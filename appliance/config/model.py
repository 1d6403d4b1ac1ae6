"""The model of `node.yml`, which holds one host's settings. It is immutable and validated as a whole.

A reload applies only the tags and PostgreSQL parameters. Shared settings are in the cluster configuration
(appliance.cluster.config); `bootstrap` holds only its first version.
"""

import difflib
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Self

from pydantic import Field, PrivateAttr, ValidationError, model_validator

from appliance.cluster import spelling
from appliance.cluster.addresses import is_loopback, join_address, split_address
from appliance.cluster.config import PARAMETER_SECTIONS, Policy, read_policy
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.values import NodeRole
from appliance.config.backup import BackupSection
from appliance.config.errors import ConfigProblem, problems_of
from appliance.config.instances import DEFAULT_STATE_DIR, SOCKET
from appliance.config.parsers import WILDCARDS, AbsolutePath, NodeName, Reachable
from appliance.config.patroni import without_patroni_keys
from appliance.config.section import Section
from appliance.config.sections import (
    NO_WEBHOOKS,
    AdoptSection,
    BootstrapSection,
    HttpSection,
    InitdbSection,
    LogSection,
    PgbouncerSection,
    PostgresqlSection,
    RaftSection,
    SourceLoginSection,
    VipSection,
    WatchdogSection,
    WebhooksSection,
)
from appliance.config.tags import TagsSection, contradictions, overruled
from appliance.config.tls import ServerFiles, TlsSection, server_files
from appliance.ha.model.host_setup import HostSetup
from appliance.input import InputError, read_file, read_yaml
from appliance.postgres.config.unix_socket import PATH_LIMIT_BYTES

_PATHS: Mapping[str, Mapping[str, str]] = {
    "raft": {"dir": "raft"},
    "http": {"socket": SOCKET, "token_file": "api.token"},
    "postgresql": {"data_dir": "data", "socket_dir": "run"},
}
"""Default paths, relative to state_dir."""


class NodeConfig(Section):
    name: NodeName = Field(description="this node's name, one of `members`")
    cluster: NodeName = Field(description="the cluster's name, the same on every node")
    role: NodeRole = Field(NodeRole.DATA, description="data, witness or learner")
    members: Mapping[NodeName, Reachable] = Field(
        description="the name and Raft host:port of every member, including this node"
    )
    state_dir: AbsolutePath = Field(DEFAULT_STATE_DIR, description="an absolute path")
    raft: RaftSection = Field(description="a section with listen, advertise, dir, election_timeout")
    http: HttpSection = Field(description="a section with listen, advertise, socket, token_file")
    postgresql: PostgresqlSection = Field(description="a section with listen, advertise, data_dir and so on")
    initdb: InitdbSection = Field(description="a section with locale, encoding, wal-segsize")
    bootstrap: BootstrapSection = Field(description="a section with config, application")
    tls: TlsSection | None = Field(None, description="a section with ca, cert, key, ca_key; or off")
    tags: TagsSection = Field(description="a section with built-in tags and `custom` ones")
    webhooks: WebhooksSection = Field(NO_WEBHOOKS, description="a section with urls, secret_file, timeout")
    vip: VipSection | None = Field(None, description="a section with primary, replica, interface")
    pgbouncer: PgbouncerSection | None = Field(None, description="a section with port, drain_timeout, pause_timeout")
    backup: BackupSection | None = Field(None, description="a section with repository, secrets_file")
    source_login: SourceLoginSection | None = Field(None, description="a section with user, rewind_user, passfile, ca")
    adopt: AdoptSection | None = Field(None, description="a section with from, written by `appliance adopt plan`")
    log: LogSection = Field(description="a section with level, format")
    watchdog: WatchdogSection = Field(description="off, automatic or required, or a section with mode, device")
    _notes: tuple[str, ...] = PrivateAttr(())
    _tls_is_off: bool = PrivateAttr(False)
    _on_loopback: tuple[str, ...] = PrivateAttr(())

    @model_validator(mode="before")
    @classmethod
    def _fill_in(cls, given: object) -> object:
        """Treat a missing section as empty, and derive default paths from `state_dir`."""
        if not isinstance(given, Mapping):
            return given
        filled = dict(given)
        state_dir = filled.get("state_dir") or DEFAULT_STATE_DIR
        given_base = isinstance(state_dir, str | Path) and Path(state_dir).is_absolute()
        base = Path(state_dir) if given_base else DEFAULT_STATE_DIR  # report a bad state_dir only once
        for section in ("raft", "http", "postgresql", "initdb", "bootstrap", "log", "watchdog", "tags"):
            value = filled.get(section)
            paths = {key: base / below for key, below in _PATHS.get(section, {}).items()}
            if value is None or isinstance(value, Mapping):
                filled[section] = dict(value or {}) | {k: v for k, v in paths.items() if (value or {}).get(k) is None}
        return filled

    @model_validator(mode="after")
    def _validate_whole(self) -> Self:
        problems = [problem for check in _CHECKS for problem in check(self)]
        if problems:
            raise ConfigProblem(problems)
        return self

    @property
    def raft_address(self) -> str:
        """host:port where the other nodes reach this node's Raft port."""
        return self.raft.advertise or self.members[self.name]

    @property
    def http_address(self) -> str:
        """host:port where others reach the API."""
        host, port = split_address(self.http.listen)
        return self.http.advertise or self._advertised(host, port)

    @property
    def api_url(self) -> str:
        return f"{'https' if self.http.tls else 'http'}://{self.http_address}"

    @property
    def postgres_address(self) -> str:
        """host:port where clients and standbys reach PostgreSQL; empty for a witness."""
        if self.role is NodeRole.WITNESS:
            return ""
        return self.postgresql.advertise or self._advertised(self.postgresql.listen_hosts[0], self.postgresql.port)

    def _advertised(self, listen_host: str, port: int) -> str:
        host = split_address(self.members[self.name])[0] if listen_host in WILDCARDS else listen_host
        return join_address(host, port)

    @property
    def application_password_file(self) -> Path:
        """The node writes the generated password of `bootstrap.application` there, mode 0600."""
        return self.state_dir / "application.password"

    @property
    def credentials_file(self) -> Path:
        return self.state_dir / "credentials.json"

    @property
    def server_tls(self) -> ServerFiles | None:
        return None if self.tls is None else server_files(self.tls, self.state_dir)

    @property
    def pgbouncer_dir(self) -> Path:
        """The directory for PgBouncer's socket and the files that the node writes for it."""
        return self.state_dir / "pgbouncer"

    @property
    def backup_dir(self) -> Path:
        """The directory for the generated pgBackRest configuration and the files of backup jobs."""
        return self.state_dir / "backup"

    @property
    def on_loopback(self) -> tuple[str, ...]:
        """The sections that listen on loopback only because the file has neither `tls` nor their `listen`."""
        return self._on_loopback

    @property
    def setup(self) -> HostSetup:
        """What this file decides about the protections."""
        addresses = [self.raft.listen, *self.members.values()]
        if self.role is not NodeRole.WITNESS:
            addresses += [join_address(host, self.postgresql.port) for host in self.postgresql.listen_hosts]
        if self.tls is None:
            addresses.append(self.http.listen)
        is_local = all(map(is_loopback, addresses)) and self.pgbouncer is None  # it listens on all addresses
        accepts_plain = self.tls is not None and not self.tls.required
        chosen = {f"http.{key}" for key in ("tls", "open") if key in self.http.model_fields_set}
        if self._tls_is_off or accepts_plain:
            chosen.add("tls")
        return HostSetup(
            plain_cluster=not is_local and (self.tls is None or accepts_plain),
            plain_api=self.tls is not None and not (self.http.tls or is_loopback(self.http.listen)),
            open_api=self.http.open == "all",
            chosen=frozenset(chosen),
        )

    def advice(self) -> tuple[str, ...]:
        """Return warnings about settings that are valid but probably unintended."""
        return (*self._notes, *_voters_advice(self), *_upstream_advice(self), *overruled(self.tags))

    @staticmethod
    def load(path: Path) -> "NodeConfig":
        """Read and validate a file. Raises ConfigProblem with all errors found."""
        try:
            document = read_yaml(read_file(path), text_in=PARAMETER_SECTIONS)
        except OSError as error:
            raise ConfigProblem([f"{path}: {(error.strerror or str(error)).lower()}"]) from None
        except InputError as error:
            raise ConfigProblem([f"{path}: {error}"]) from None
        if not isinstance(document, Mapping):
            raise ConfigProblem([f"{path}: the file has no settings; `appliance node --sample` prints an example"])
        return NodeConfig.read(document)

    @staticmethod
    def read(document: Mapping[str, object]) -> "NodeConfig":
        """Validate a document. Raises ConfigProblem with all errors found."""
        own, found = without_patroni_keys(document)
        tls_is_off = spelling.truth(own.get("tls")) is False
        on_loopback = _loopback_defaults(own)
        own = {**own, **on_loopback}
        if tls_is_off:
            own["tls"] = None
        try:
            config = NodeConfig.model_validate(own)
        except ValidationError as error:
            raise ConfigProblem([*found.problems, *problems_of(error, NodeConfig)]) from None
        if found.problems:
            raise ConfigProblem(found.problems)
        config._notes = tuple(found.notes)
        config._tls_is_off = tls_is_off
        config._on_loopback = tuple(on_loopback)
        return config


def _loopback_defaults(document: Mapping[str, object]) -> dict[str, object]:
    """Return the sections that get this member's host to listen on. Without TLS, no port is open to the network."""
    members = document.get("members")
    if document.get("tls") is not None or not isinstance(members, Mapping):
        return {}
    own = str(members.get(str(document.get("name")), ""))
    if not own or not all(is_loopback(str(address)) for address in members.values()):
        return {}
    host = own.rpartition(":")[0]
    found: dict[str, object] = {}
    for key, listen in {"raft": own, "http": f"{host}:8008", "postgresql": f"{host}:5432"}.items():
        section = document.get(key) or {}
        if isinstance(section, Mapping) and not (section.get("listen") or section.get("advertise")):
            found[key] = {**section, "listen": listen}
    return found


def _voters_advice(config: NodeConfig) -> Iterator[str]:
    count = len(config.members) - (config.role is NodeRole.LEARNER)
    if count % 2 == 0:
        yield f"members: {count} voters tolerate no more failures than {count - 1}; add a witness or remove a voter"
    elif count > 7:
        yield f"members: with {count} voters every Raft commit waits for {count // 2 + 1}; use at most 7"


def _upstream_advice(config: NodeConfig) -> Iterator[str]:
    """Only warn, because a member that joined later need not be listed in this file."""
    name, others = config.tags.replicatefrom, {m.lower(): m for m in config.members if m != config.name}
    if name is not None and name not in others.values():
        near = difflib.get_close_matches(name.lower(), others, n=1)
        hint = f"did you mean {others[near[0]]}?" if near else "check the name"
        yield f"tags.replicatefrom: no other member is named {name!r}, so this node streams from the primary; {hint}"


def _members_agree(config: NodeConfig) -> Iterator[str]:
    if config.name not in config.members:
        known = ", ".join(config.members) or "none"
        yield f"members: this node's name {config.name!r} is not listed ({known}); add it with its Raft address"
    for address, count in Counter(config.members.values()).items():
        if count > 1:
            names = ", ".join(name for name, other in config.members.items() if other == address)
            yield f"members: {address!r} is shared by {names}; every member needs its own address"
    folded = Counter(_folded(name) for name in config.members)
    alike = [name for name in config.members if folded[_folded(name)] > 1]
    if alike:
        yield f"members: {', '.join(alike)} differ only in case or punctuation; use different letters or digits"


def _folded(name: str) -> str:
    """Normalize a name as for a replication slot."""
    return "".join(letter if letter.isalnum() else "_" for letter in name.lower())


def _bootstrap_is_valid(config: NodeConfig) -> Iterator[str]:
    try:
        policy = read_policy(config.bootstrap.config)
    except ConfigError as error:
        yield from (f"bootstrap.config.{problem}" for problem in error.problems)
        return
    yield from _election_fits(config)
    yield from _enough_standbys(config, policy)
    if policy.parameters:
        yield from (f"bootstrap.config.{problem}" for problem in _parameter_errors(policy.parameters))
    for key in (f"{name}{role}" for name in ("pg_hba", "pg_ident") for role in ("", "_primary", "_standby")):
        broken = next((line for line in getattr(policy, key) if len(line.splitlines()) > 1), None)
        if broken is not None:
            yield f"bootstrap.config.postgresql.{key}: {broken!r} contains a line break; use one list item per line"


def _election_fits(config: NodeConfig) -> Iterator[str]:
    """Check the first ttl against this node's Raft election timeout. A witness does not supply the first ttl."""
    longest_s = config.raft.election_timeout[1]
    try:
        if config.role is not NodeRole.WITNESS:
            read_policy(config.bootstrap.config, election_max_s=longest_s)
    except ConfigError as error:
        cause = "" if "ttl" in config.bootstrap.config else f"raft.election_timeout: {longest_s:g}s is too long for "
        yield from (f"{cause}bootstrap.config.{problem}" for problem in error.problems)


def _enough_standbys(config: NodeConfig, policy: Policy) -> Iterator[str]:
    """Check the synchronous settings against the member count. Witnesses are not known until bootstrap rechecks."""
    others = len(config.members) - 1
    if policy.synchronous_mode == "off":
        return
    if policy.synchronous_mode_strict and others < 1:
        yield (
            "bootstrap.config.synchronous_mode_strict: with only one member, no commit would ever be acknowledged;"
            " remove the setting"
        )
    if policy.synchronous_node_count > max(1, others):
        yield (
            f"bootstrap.config.synchronous_node_count: {policy.synchronous_node_count} exceeds the number of other"
            f" members, {others}; use at most {max(1, others)}"
        )


def _parameters_are_local(config: NodeConfig) -> Iterator[str]:
    if config.postgresql.parameters:
        from appliance.postgres.config.settings import CONTROLLED

        given = {name.lower(): (name, value) for name, value in config.postgresql.parameters.items()}
        for name in sorted(CONTROLLED & set(given)):
            yield f"postgresql.parameters.{name}: managed by the appliance for all nodes; remove it from node.yml"
        yield from _parameter_errors(dict(given[name] for name in sorted(set(given) - CONTROLLED)))


def _tls_fits(config: NodeConfig) -> Iterator[str]:
    """Check that HTTPS has a certificate, and reject SSL parameters that the `tls` section would silently override."""
    if config.tls is None:
        if config.http.tls:
            yield "http.tls: HTTPS needs a certificate; add the section `tls`"
        return
    from appliance.postgres.config.ssl import CONTROLLED_WITH_TLS

    if (config.tls.server_cert is None) != (config.tls.server_key is None):
        yield "tls.server_cert: needs tls.server_key, and the reverse; set both or neither"
    if config.tls.server_cert is not None and config.tls.server_ca is None:
        yield "tls.server_ca: is required, because standbys verify tls.server_cert; name the file with its root CA"
    for name in sorted(CONTROLLED_WITH_TLS & {name.lower() for name in config.postgresql.parameters}):
        yield f"postgresql.parameters.{name}: managed by the appliance through `tls`; remove it from node.yml"


def _parameter_errors(parameters: Mapping[str, str]) -> Iterator[str]:
    """Run the checks that need no PostgreSQL: invalid names, and settings that the safety guarantees depend on."""
    from appliance.postgres.config.settings import check_parameter
    from appliance.postgres.util.errors import SettingsError

    for name, value in parameters.items():
        try:
            check_parameter(name, value)
        except SettingsError as error:
            yield str(error)


def _tags_fit(config: NodeConfig) -> Iterator[str]:
    yield from contradictions(config.tags)
    zones, tags = config.bootstrap.config.get("zones"), config.tags
    if tags.zone and isinstance(zones, list) and zones and tags.zone not in zones:
        near = difflib.get_close_matches(tags.zone, map(str, zones), n=1)
        hint = f"did you mean {near[0]}?" if near else f"valid zones: {', '.join(map(str, zones))}"
        yield f"tags.zone: {tags.zone!r} is not listed in bootstrap.config.zones; {hint}"


def _paths_fit(config: NodeConfig) -> Iterator[str]:
    postgresql, second = config.postgresql, config.backup and config.backup.second
    for key, path in (
        ("http.socket", config.http.socket),
        ("postgresql.socket_dir", postgresql.socket),
    ):
        length = len(bytes(path))
        if length > PATH_LIMIT_BYTES:
            yield (
                f"{key}: {str(path)!r} is {length} bytes, but a Unix socket path is limited to {PATH_LIMIT_BYTES};"
                " choose a shorter path"
            )
    for key, inner in (
        ("state_dir", config.state_dir),
        ("raft.dir", config.raft.dir),
        ("postgresql.wal_dir", postgresql.wal_dir),
        ("postgresql.socket_dir", postgresql.socket_dir),
        ("http.socket", config.http.socket),
        ("http.token_file", config.http.token_file),
        ("backup.repository.path", config.backup.repository.path if config.backup else None),
        ("backup.secrets_file", config.backup.secrets_file if config.backup else None),
        ("backup.second.repository.path", second.repository.path if second else None),
        ("backup.second.secrets_file", second.secrets_file if second else None),
    ):
        if inner is not None and inner.is_relative_to(postgresql.data_dir):
            yield (
                f"{key}: {str(inner)!r} is inside postgresql.data_dir, which reinitialization replaces; choose a path"
                " outside it"
            )


def _routes_fit(config: NodeConfig) -> Iterator[str]:
    if config.role is NodeRole.WITNESS:
        yield from (
            f"{key}: not allowed on a witness, which has no clients; remove it"
            for key in ("vip", "pgbouncer")
            if getattr(config, key)
        )
    if (pooler := config.pgbouncer) is not None and pooler.pause_timeout <= pooler.drain_timeout:
        yield f"pgbouncer.pause_timeout: {pooler.pause_timeout:g}s must be longer than drain_timeout; raise it"
    taken = {split_address(address)[0]: name for name, address in config.members.items()}
    for key, address in config.vip.addresses.items() if config.vip is not None else ():
        if address in taken:
            yield f"vip.{key}: {address} is already the address of {taken[address]}; choose an unused one"
        taken[address] = f"vip.{key}"
        everywhere = "::" if ":" in address else "0.0.0.0"  # noqa: S104
        if not {"*", everywhere} & set(config.postgresql.listen_hosts):
            yield f"vip.{key}: PostgreSQL would not listen on {address}; add {everywhere} to postgresql.listen"


def _ports_differ(config: NodeConfig) -> Iterator[str]:
    ports = {
        "raft.listen": split_address(config.raft.listen)[1],
        "http.listen": split_address(config.http.listen)[1],
        "postgresql.listen": config.postgresql.port,
        **({} if config.pgbouncer is None else {"pgbouncer.port": config.pgbouncer.port}),
        **({} if config.backup is None else {"backup.port": config.backup.port}),
    }
    for port, count in Counter(ports.values()).items():
        if count > 1:
            keys = [key for key, other in ports.items() if other == port]
            yield f"{keys[-1]}: port {port} is already used by {keys[0]}; choose a different port"


_CHECKS = (
    _members_agree,
    _bootstrap_is_valid,
    _parameters_are_local,
    _tls_fits,
    _tags_fit,
    _paths_fit,
    _routes_fit,
    _ports_differ,
)
