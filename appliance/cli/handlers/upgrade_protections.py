"""The part of `upgrade check` that reads the table of protections as this version would apply it."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing

from appliance.cli.client.api import Client, Document
from appliance.cluster.config import read_policy
from appliance.cluster.records import Config
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Member, NodeRole
from appliance.config.model import NodeConfig
from appliance.frozen import frozen
from appliance.ha.model import protections
from appliance.ha.model.checks import Check, not_verified
from appliance.ha.model.pooler_rules import pooler_rules
from appliance.ha.model.protections import PROTECTIONS, SAFE_DEFAULTS_SINCE, Subject
from appliance.node.diagnostics.local_host import local_host
from appliance.node.routing.console import Console, Row
from appliance.node.routing.pgbouncer_version import Version, parse_version
from appliance.node.routing.sessions import POOLS_SINCE
from appliance.node.runtime.owner import as_owner_of
from appliance.postgres.util.errors import PostgresError

_MAY_HAVE_SECRETS = {"postgresql", "standby_cluster"}
"""Their hidden values do not parse, and no protection of this check depends on them."""
_POOLED_SESSIONS_SINCE = 5
_KEEP_POOLING = "to keep pooling without protection, run `appliance config set pooled_sessions=off`"


@frozen
class _Pooler:
    version: Version
    settings: Mapping[str, str]
    clients: Sequence[Row]
    aliases: Mapping[str, str]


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
        if cluster.policy.pooled_sessions != "off" and cluster.state.format >= _POOLED_SESSIONS_SINCE:
            found += _lost_pooling(client, view, poolers)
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
        format=view.get("format", 1),
    )


def _lost_pooling(client: Client, view: Document, poolers: Mapping[str, _Pooler]) -> Iterator[Check]:
    """Find the ports that pool by transaction now, and would stop doing so."""
    causes = [
        f"{notice['message']}; {notice['hint']}"
        for notice in view.get("notices", ())
        if notice["code"] == "sessions.unprotected"
    ]
    versions: dict[str, Version] = {}
    if view.get("routers"):
        routers = (each for each in client.read("/api/v1/routers")["routers"] if each["state"] != "lost")
        pooling = (each for each in routers if each["pgbouncer"] and not each.get("not_pooled"))
        versions |= {f"router {each['name']}": parse_version(f"PgBouncer {each['pgbouncer']}") for each in pooling}
    versions |= {name: each.version for name, each in poolers.items() if each.settings["pool_mode"] != "session"}
    old = ", ".join(sorted(name for name, version in versions.items() if () < version < POOLS_SINCE))
    if old:
        causes.append(f"the PgBouncer of {old} is older than 1.24; install a later one, and restart it")
    for cause in causes:
        yield Check("upgrade.pooling", "", False, f"a port would stop pooling by transaction: {cause}; {_KEEP_POOLING}")


def _running_pooler(config: NodeConfig) -> _Pooler | None:
    """Ask this member's PgBouncer. Raises PostgresError, unless there is none."""
    if config.pgbouncer is None:
        return None
    console = Console(config.pgbouncer_dir, config.pgbouncer.port)
    if not console.file.exists():
        return None
    with as_owner_of(config.pgbouncer_dir), closing(console):
        version = parse_version(console.run("SHOW VERSION")[0]["version"])
        return _Pooler(version, console.settings(), console.run("SHOW CLIENTS"), console.aliases())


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
