"""The part of `upgrade check` that reads the table of protections as this version would apply it."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from pathlib import Path

from appliance.cli.client.api import Client, Document
from appliance.cluster.config import read_policy
from appliance.cluster.records import Config
from appliance.cluster.spelling import pg_integer
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member, NodeRole
from appliance.config.model import NodeConfig
from appliance.frozen import frozen
from appliance.ha.model import protections
from appliance.ha.model.checks import Check, not_verified
from appliance.ha.model.pooling.pooler_rules import pooler_rules
from appliance.ha.model.protections import PROTECTIONS, SAFE_DEFAULTS_SINCE, Subject
from appliance.node.diagnostics.local_host import local_host
from appliance.node.routing.console import ADMIN, Console, Row
from appliance.node.routing.own_entries import has_chosen_statements
from appliance.node.routing.pgbouncer_version import Version, parse_version
from appliance.node.routing.pooler import LISTEN
from appliance.node.routing.sessions import POOLS_SINCE, STATEMENTS, pool_size
from appliance.node.runtime.owner import as_owner_of
from appliance.postgres.config.settings import DEFAULTS
from appliance.postgres.util.errors import PostgresError

_MAY_HAVE_SECRETS = {"postgresql", "standby_cluster"}
"""Their hidden values do not parse, and no protection of this check depends on them."""
_KEEP_POOLING = "to keep pooling without protection, run `appliance config set pooled_sessions=off`"
_SHARING_RELEASES = ("0.6.", "0.7.0.dev0")
_PINNED_PERCENT = 70
"""of max_connections, as in the session module's limits.c"""
_CHOOSE = (
    "prepared statements will pin their clients, so turn off the drivers' statement caches with the options that"
    " `appliance dsn` prints for the port;"
)


@frozen
class _Pooler:
    version: Version
    settings: Mapping[str, str]
    clients: Sequence[Row]
    aliases: Mapping[str, str]
    has_chosen_statements: bool


def protection_checks(client: Client, view: Document, configs: Sequence[NodeConfig]) -> list[Check]:
    """A host is judged by its own files, because the running release knows neither its new modules nor these rules."""
    if not view.get("system_identifier"):
        return []
    stored = client.read("/api/v1/config")["document"]
    document = {key: value for key, value in stored.items() if key not in _MAY_HAVE_SECRETS}
    cluster = Subject(_state_of(view, document), read_policy(document), document)
    hosts = [local_host(config) for config in configs]
    found = [*protections.refusals(gap for gap in protections.missing(cluster, hosts) if gap.member)]
    if cluster.state.format < SAFE_DEFAULTS_SINCE:
        found += protections.upgrade_choices(cluster, hosts)
        poolers: dict[str, _Pooler] = {}
        for config in configs:
            found += _narrowed_ports(config)
            try:
                if (pooler := _running_pooler(config)) is not None:
                    poolers[config.name] = pooler
                    found += _locked_out_clients(config.name, pooler, stored.get("postgresql", {}))
            except PostgresError as error:
                found.append(Check("upgrade.pooling", config.name, False, f"cannot check its PgBouncer: {error}"))
        if cluster.policy.pooled_sessions != "off":
            routers = client.read("/api/v1/routers")["routers"] if view.get("routers") else []
            found += _lost_pooling(view, routers, poolers)
            found += _crowded_routers(routers, stored.get("postgresql", {}))
            found += _crowded_poolers(poolers)
    else:
        codes = {each.code for each in PROTECTIONS if not each.per_host}
        problems = (each for each in view["problems"] if each["code"] in codes)
        found += (Check(each["code"], "", False, f"{each['message']}; {each['hint']}") for each in problems)
    if not configs:
        found.append(not_verified("upgrade.protections", "", "no host was checked; run this on each member's host"))
    return found or [Check("upgrade.protections", "", True, "each protection is in force, or turned off by name")]


def _state_of(view: Document, document: Document) -> ClusterState:
    members = {
        each["name"]: Member(each["name"], NodeRole(each["kind"]), "", each["api_url"], "", each["tags"])
        for each in view["members"]
    }
    return ClusterState(
        members=members,
        config=Config(0, document),
        system_identifier=view["system_identifier"],
        format=view["format"],
    )


def _lost_pooling(view: Document, routers: Sequence[Document], poolers: Mapping[str, _Pooler]) -> Iterator[Check]:
    """Find the ports that pool by transaction now, and would stop doing so."""
    causes = [
        f"{notice['message']}; {notice['hint']}"
        for notice in view["notices"]
        if notice["code"] == "sessions.unprotected"
    ]
    versions = {f"router {each['name']}": parse_version(f"PgBouncer {each['pgbouncer']}") for each in _pooling(routers)}
    versions |= {name: each.version for name, each in poolers.items() if each.settings["pool_mode"] != "session"}
    old = ", ".join(sorted(name for name, version in versions.items() if () < version < POOLS_SINCE))
    if old:
        causes.append(f"the PgBouncer of {old} is older than 1.24; install a later one, and restart it")
    for cause in causes:
        yield Check("upgrade.pooling", "", False, f"a port would stop pooling by transaction: {cause}; {_KEEP_POOLING}")


def _pooling(routers: Sequence[Document]) -> list[Document]:
    return [each for each in routers if each["state"] != "lost" and each["pgbouncer"] and not each.get("not_pooled")]


def _crowded_routers(routers: Sequence[Document], postgresql: Document) -> Iterator[Check]:
    """A router of 0.6.0 does not report its local.ini, so only its upgrade shows that the operator has chosen."""
    old = [each for each in _pooling(routers) if each["version"].startswith(_SHARING_RELEASES)]
    configured = postgresql.get("parameters", {}).get("max_connections", DEFAULTS["max_connections"])
    most = (pg_integer(str(configured)) or 0) * _PINNED_PERCENT // 100
    if (clients := sum(each["clients"] for each in old)) > most:
        detail = (
            f"the routers {', '.join(each['name'] for each in old)} have {clients} clients, and only {most} could be"
            f" pinned; {_CHOOSE} or keep sharing them with {STATEMENTS} = 200 in local.ini; then upgrade these routers"
        )
        yield Check("upgrade.choice", "", False, detail)


def _crowded_poolers(poolers: Mapping[str, _Pooler]) -> Iterator[Check]:
    for member, pooler in poolers.items():
        most = max(1, pool_size(pooler.settings) - 1)
        by_pool = Counter((each["user"], each["database"]) for each in pooler.clients if each["database"] != ADMIN)
        clients = max(by_pool.values(), default=0)
        is_sharing = pooler.settings["pool_mode"] != "session" and pooler.settings.get(STATEMENTS, "0") != "0"
        if is_sharing and clients > most and not pooler.has_chosen_statements:
            detail = (
                f"a pool of its PgBouncer has {clients} clients, and only {most} could be pinned;"
                f" {_CHOOSE} then add {STATEMENTS} = 0 at the end of its pgbouncer.ini, and restart it;"
                " or add 200 there to keep sharing them"
            )
            yield Check("upgrade.choice", member, False, detail)


def _running_pooler(config: NodeConfig) -> _Pooler | None:
    """Ask this member's PgBouncer. Raises PostgresError, unless there is none."""
    if config.pgbouncer is None:
        return None
    console = Console(config.pgbouncer_dir, config.pgbouncer.port)
    if not console.file.exists():
        return None
    with as_owner_of(config.pgbouncer_dir), closing(console):
        version = parse_version(console.run("SHOW VERSION")[0]["version"])
        settings = console.settings()
        is_chosen = has_chosen_statements(
            Path(settings["conffile"]), config.pgbouncer_dir / LISTEN, settings["auth_type"]
        )
        return _Pooler(version, settings, console.run("SHOW CLIENTS"), console.aliases(), is_chosen)


def _narrowed_ports(config: NodeConfig) -> Iterator[Check]:
    if config.on_loopback:
        keys = ", ".join(f"{section}.listen" for section in config.on_loopback)
        detail = (
            f"by default, members on loopback without TLS listen only there; to accept that, set {keys} to loopback"
            f" in the node.yml of {config.name}; to keep the present behavior, set tls to off there"
        )
        yield Check("upgrade.choice", config.name, False, detail)


def _locked_out_clients(member: str, pooler: _Pooler, postgresql: Document) -> Iterator[Check]:
    """Try the cluster's pg_hba on the present clients of the member's PgBouncer, which will apply it."""
    if pooler.settings["auth_type"] == "hba":
        return
    rules = pooler_rules(postgresql.get("pg_hba_primary") or postgresql.get("pg_hba") or (), pooler.aliases)
    if rules.untranslated:
        (row,) = (each for each in PROTECTIONS if each.code == "pooler.hba_unsupported")
        yield Check(row.code, member, False, f"its PgBouncer cannot apply a pg_hba rule; {row.fix}")
        return
    rejected = {
        f"{each['user']} from {each['addr']}"
        for each in pooler.clients
        if each["addr"] != "unix"
        and not rules.admit(each["database"], each["user"], each["addr"], has_tls=bool(each["tls"]))
    }
    if rejected:
        detail = f"its PgBouncer will apply pg_hba, which rejects {', '.join(sorted(rejected))}; add a rule for them"
        yield Check("upgrade.choice", member, False, detail)
