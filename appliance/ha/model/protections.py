"""The table of protections. Each one is in force, or the operator has turned it off by name (docs/decisions/0103).

Every way into a cluster refuses a gap, `status` is degraded while one lasts, and `doctor` lists what is turned off.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping

from appliance.cluster import synchronous
from appliance.cluster.config import Policy, flat
from appliance.cluster.sites.card import HAS_HBA
from appliance.cluster.sites.roles import peer_card
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.cluster.zones.members import zone_of
from appliance.frozen import frozen
from appliance.ha.model.checks import Check
from appliance.ha.model.commit_wait import BUILD, CommitWait
from appliance.ha.model.host_setup import HostSetup, PoolerHba
from appliance.ha.model.pooling.pooler_rules import pooler_rules
from appliance.ha.model.reports import FRESH_S, ReportSeen

SAFE_DEFAULTS_SINCE = 7
"""A cluster with an earlier state format may still rely on the defaults of release 0.6.0."""


@frozen
class Host:
    name: str = ""
    setup: HostSetup = HostSetup()
    commit_wait: CommitWait | None = None
    """None: a witness, or unknown"""
    pooler_hba: PoolerHba | None = None


@frozen
class Subject:
    """A cluster as it is, or as a request would leave it, together with one of its hosts."""

    state: ClusterState
    policy: Policy
    document: Mapping[str, object]
    host: Host = Host()

    def has_set(self, key: str) -> bool:
        return key in self.host.setup.chosen or key in flat(self.document)

    @property
    def is_synchronous(self) -> bool:
        return self.policy.synchronous_mode != "off"


@frozen
class Protection:
    code: str
    summary: str
    """what holds while it is in force"""
    risk: Callable[[Subject], str]
    """what can happen because it is not in force; empty if it is, or if it does not apply"""
    key: str = ""
    on: str = ""
    off: str = ""
    """the setting, and its values that turn the protection on and off; empty if it cannot be turned off"""
    fix: str = ""
    """what brings it into force, if setting `key` to `on` does not; {member} stands for the host"""
    is_off: Callable[[Subject], bool] | None = None
    """None: any value that the operator has set counts as the choice"""
    change: Callable[[Subject], str] = lambda _: ""
    """how the default can affect the clients of a cluster of release 0.6.0; empty if it cannot"""
    per_host: bool = False
    in_node_yml: bool = False
    only_doctor: bool = False


@frozen
class Gap:
    protection: Protection
    member: str
    risk: str
    is_off: bool
    remedy: str

    @property
    def message(self) -> str:
        return f"{self.member}: {self.risk}" if self.member else self.risk


def _cancelled_commits(subject: Subject) -> str:
    risk = "a cancelled commit succeeds without a standby, and a failover can lose it"
    module = subject.host.commit_wait
    if module is None or not subject.is_synchronous:
        return ""
    if subject.policy.commit_wait == "off":
        return risk
    if module.problem:
        when = "after the next restart of PostgreSQL, " if module.in_force else ""
        return f"{when}{risk}, because {module.problem}"
    return f"{risk}, because PostgreSQL was started without the commit wait module" if module.in_force is False else ""


def _one_disk(subject: Subject) -> str:
    if not subject.is_synchronous or synchronous.is_strict(subject.state, subject.policy):
        return ""
    if subject.state.format < synchronous.STRICT_BY_DEFAULT_SINCE and not subject.has_set("synchronous_mode_strict"):
        return ""  # `upgrade check` asks for the choice
    standbys = synchronous.possible_standbys(subject.state)
    return "while no standby streams, commits are acknowledged on one disk" if standbys else ""


def _spans_zones(subject: Subject) -> bool:
    members = subject.state.members.values()
    zones = {zone_of(member) for member in members if member.role is not NodeRole.WITNESS} - {""}
    return subject.is_synchronous and len(zones) > 1


def _one_zone(subject: Subject) -> str:
    is_local = _spans_zones(subject) and subject.policy.synchronous_cross_site != "prefer_remote"
    return "commits need not reach a second zone, so the loss of a zone can lose them" if is_local else ""


def _pooler_ignores_rules(subject: Subject) -> str:
    is_ignored = subject.host.pooler_hba == "none" and subject.policy.hba_of(in_recovery=False)
    if not is_ignored or _pooler_lacks_rule(subject):  # with such a rule, this fix would lock clients out
        return ""
    return "its PgBouncer admits the clients that pg_hba rejects"


def _pooler_lacks_rule(subject: Subject) -> str:
    if subject.host.pooler_hba not in {"ours", "none"}:
        return ""
    rules = pooler_rules(subject.policy.hba_of(in_recovery=False)).untranslated
    return "its PgBouncer cannot apply a pg_hba rule" if rules else ""


def _open_standby_site(subject: Subject) -> str:
    state, peer = subject.state, peer_card(subject.state)
    is_standby = state.standby is not None or not state.initialised
    if not is_standby or peer is None or HAS_HBA not in peer.parameters or subject.policy.hba_of(in_recovery=False):
        return ""
    return "the primary site has pg_hba rules, but this site has none, so it admits the clients that they reject"


def _no_backups(subject: Subject) -> str:
    is_standby = subject.state.standby is not None or subject.policy.source is not None
    return "" if subject.policy.backup.enabled or is_standby else "there are no backups"


def _if(condition: Callable[[Subject], object], text: str) -> Callable[[Subject], str]:
    return lambda subject: text if condition(subject) else ""


PROTECTIONS = (
    Protection(
        "sync.off",
        "commits wait for a standby",
        _if(lambda s: not s.is_synchronous, "synchronous_mode is off, so a failover can lose acknowledged commits"),
        key="synchronous_mode",
        on="quorum",
        off="off",
        is_off=lambda s: not s.is_synchronous,
    ),
    Protection(
        "commit_wait.in_force",
        "cancelled commits keep waiting",
        _cancelled_commits,
        key="commit_wait",
        on="auto",
        off="off",
        fix=f"run `{BUILD}` on {{member}} as root",
        is_off=lambda s: s.policy.commit_wait == "off",
        change=_if(lambda s: s.is_synchronous, "a cancel no longer ends a commit's wait for its standby"),
        per_host=True,
    ),
    Protection(
        "sync.one_disk",
        "commits wait while no standby streams",
        _one_disk,
        key="synchronous_mode_strict",
        on="true",
        off="false",
        change=_if(
            lambda s: s.is_synchronous and synchronous.possible_standbys(s.state),
            "commits wait while no standby streams",
        ),
    ),
    Protection(
        "zone.one_zone",
        "commits wait for a second zone, if there is one",
        _one_zone,
        key="synchronous_cross_site",
        on="prefer_remote",
        off="any",
        fix="list the zones in `zones`, and remove synchronous_cross_site",
        change=_if(_spans_zones, "commits wait for a standby in another zone"),
    ),
    Protection(
        "sessions.protected",
        "pooled clients stay apart",
        _if(lambda s: s.policy.pooled_sessions == "off", "pooled clients share their settings, role and locks"),
        key="pooled_sessions",
        on="pin",
        off="off",
    ),
    Protection(
        "pooler.hba_ignored",
        "pg_hba also holds on this member's PgBouncer, if it has one",
        _pooler_ignores_rules,
        fix="replace the pgbouncer.ini of {member} by the output of `appliance config pgbouncer`, and reload PgBouncer",
        per_host=True,
    ),
    Protection(
        "pooler.hba_unsupported",
        "this member's PgBouncer, if it has one, can apply every pg_hba rule",
        _pooler_lacks_rule,
        fix="write pg_hba with names and IP addresses: no +group, @file, pattern, host name, samenet or samehost",
        per_host=True,
    ),
    Protection(
        "site.hba_missing",
        "a standby site has pg_hba rules if the primary site has",
        _open_standby_site,
        fix="set postgresql.pg_hba in this site's configuration, or before its bootstrap in bootstrap.config",
    ),
    Protection(
        "raft.unencrypted",
        "Raft and PostgreSQL use TLS, or only loopback",
        _if(lambda s: s.host.setup.plain_cluster, "passwords and rows cross the network unencrypted"),
        key="tls",
        off="off",
        fix="see `appliance init --help`, or enable TLS as in docs/how-to/certificates.md",
        per_host=True,
        in_node_yml=True,
    ),
    Protection(
        "host.http_tls",
        "the HTTP API uses TLS, or only loopback",
        _if(lambda s: s.host.setup.plain_api, "the HTTP API is unencrypted, including its tokens"),
        key="http.tls",
        on="true",
        off="false",
        per_host=True,
        in_node_yml=True,
    ),
    Protection(
        "host.http_open",
        "the HTTP API shows no roles, databases or rules without a token",
        _if(lambda s: s.host.setup.open_api, "the HTTP API shows roles, databases and pg_hba rules without a token"),
        key="http.open",
        on="monitoring",
        off="all",
        change=lambda _: "without a token, the HTTP API answers only health checks, /patroni, /cluster and /metrics",
        per_host=True,
        in_node_yml=True,
    ),
    Protection(
        "access.certificates",
        "only the members' certificates have the scope admin",
        _if(
            lambda s: s.policy.api_certificates == "any",
            "every certificate that a CA in tls.ca has signed has the scope admin in the HTTP API",
        ),
        key="api_certificates",
        on="members",
        off="any",
        change=_if(
            lambda s: any(member.api_url.startswith("https:") for member in s.state.members.values()),
            "the HTTP API accepts only the members' own certificates",
        ),
    ),
    Protection(
        "backup.enabled",
        "backups are enabled, or left to the primary site",
        _no_backups,
        key="backup.enabled",
        on="true",
        off="false",
        fix="set up a repository as in docs/how-to/backups.md",
        is_off=lambda s: s.has_set("backup.enabled") or s.policy.archives,  # or the operator has their own archive
        only_doctor=True,
    ),
)


def reported_hosts(reports: Mapping[str, ReportSeen]) -> tuple[Host, ...]:
    """Return the members that report. One that is offline is judged when it returns."""
    fresh = (seen.report for _, seen in sorted(reports.items()) if seen.age_s <= FRESH_S)
    return tuple(Host(each.node, each.setup or HostSetup(), each.commit_wait, each.pooler_hba) for each in fresh)


def _each(cluster: Subject, hosts: Iterable[Host]) -> Iterator[tuple[Protection, Subject]]:
    per_host = [Subject(cluster.state, cluster.policy, cluster.document, host) for host in hosts]
    for protection in PROTECTIONS:
        for subject in per_host if protection.per_host else [cluster]:
            yield protection, subject


def gaps(cluster: Subject, hosts: Iterable[Host]) -> Iterator[Gap]:
    """Yield each protection that is not in force, including those that are turned off."""
    for protection, subject in _each(cluster, hosts):
        if risk := protection.risk(subject):
            is_off = protection.is_off(subject) if protection.is_off else subject.has_set(protection.key)
            yield Gap(protection, subject.host.name, risk, is_off, _remedy(protection, subject, is_off=is_off))


def missing(cluster: Subject, hosts: Iterable[Host]) -> Iterator[Gap]:
    """Yield the protections that are neither in force nor turned off."""
    return (gap for gap in gaps(cluster, hosts) if not gap.is_off and not gap.protection.only_doctor)


def refusals(found: Iterable[Gap]) -> tuple[Check, ...]:
    return tuple(Check(gap.protection.code, "", False, f"{gap.message}; {gap.remedy}") for gap in found)


def upgrade_choices(cluster: Subject, hosts: Iterable[Host]) -> Iterator[Check]:
    """Refuse an upgrade from 0.6.0 until the operator has set each value whose new default could affect a client."""
    if cluster.state.format >= SAFE_DEFAULTS_SINCE:
        return
    for protection, subject in _each(cluster, hosts):
        if subject.has_set(protection.key):
            continue
        if change := protection.change(subject):
            accept = _setting(protection, subject, protection.on)
            keep = _setting(protection, subject, protection.off)
            detail = f"by default, {change}; to accept that, {accept}; to keep the present behavior, {keep}"
            yield Check("upgrade.choice", subject.host.name, False, detail)


def _remedy(protection: Protection, subject: Subject, *, is_off: bool) -> str:
    fix = protection.fix.format(member=subject.host.name)
    module = subject.host.commit_wait
    if protection.key == "commit_wait" and module is not None and subject.state.initialised:
        restart = "run `appliance restart --pending --rolling`"
        fix = f"{fix}, then {restart}" if module.problem else restart
    turn_on = _setting(protection, subject, protection.on) if protection.on else ""
    if is_off or not protection.key:
        return turn_on or fix
    return f"{fix or turn_on}; to accept the risk, {_setting(protection, subject, protection.off)}"


def _setting(protection: Protection, subject: Subject, value: str) -> str:
    """Word the step that sets the protection's key. Before the bootstrap, the configuration comes from node.yml."""
    if protection.in_node_yml:
        # Before an upgrade, a restart could start the earlier release, which does not know the value.
        awaits_upgrade = subject.state.initialised and subject.state.format < SAFE_DEFAULTS_SINCE
        restart = "" if awaits_upgrade else ", and restart its node process"
        return f"set {protection.key} to {value} in the node.yml of {subject.host.name}{restart}"
    if subject.state.initialised:
        return f"run `appliance config set {protection.key}={value}`"
    return f"set bootstrap.config.{protection.key} to {value} in node.yml, and restart the node process"
