"""The cluster configuration: units, defaults and constraints between settings.

It is one versioned document in the cluster state, with Patroni's layout for the settings that both have. The rules read
it as a `Policy`. An unknown key is an error that suggests the closest known key.
"""

import difflib
import math
from collections.abc import Iterator, Mapping
from dataclasses import field
from functools import lru_cache

from appliance.cluster import config_parsers as read
from appliance.cluster import patroni_keys as patroni
from appliance.cluster.activity import policy as activity_policy
from appliance.cluster.activity.policy import ActivityPolicy
from appliance.cluster.backup import policy as backup_policy
from appliance.cluster.backup.policy import BackupPolicy
from appliance.cluster.citus import policy as citus_policy
from appliance.cluster.citus.policy import CitusPolicy
from appliance.cluster.config_parsers import ConfigError, LaterValues, Setting, duration_s, size_bytes
from appliance.cluster.declared import policy as declared_policy
from appliance.cluster.declared.values import Database, Role
from appliance.cluster.integrity import policy as integrity_policy
from appliance.cluster.integrity.policy import IntegrityPolicy
from appliance.cluster.records import Config
from appliance.cluster.sites import policy as site_policy
from appliance.cluster.sites.values import SiteFailover
from appliance.cluster.slots import policy as slot_policy
from appliance.cluster.slots.policy import LogicalPolicy
from appliance.cluster.standby import policy as standby_policy
from appliance.cluster.standby.values import Source
from appliance.cluster.state import ClusterState
from appliance.cluster.zones import policy as zone_policy
from appliance.cluster.zones.policy import ZoneFailover
from appliance.frozen import frozen, replace

RENEW_LIMIT_S = 1.0
"""Maximum renew_interval. A node that has not reported for twice as long counts as unreachable in any configuration."""
ELECTION_MAX_S = 1.0
"""Lower bound assumed for the longest Raft election timeout. A node may configure a longer one in node.yml."""
PARAMETER_SECTIONS = (
    "parameters",
    "parameters_primary",
    "parameters_standby",
    "parameters_replica",
    "parameters_standby_leader",
    "parameters_tuned",
)
_PATIENT_STOP_S = 60.0
WAITS_FOR_THE_DISK = frozenset({"on", "true", "yes", "1", "remote_apply"})
"""https://www.postgresql.org/docs/current/runtime-config-wal.html#GUC-SYNCHRONOUS-COMMIT: `remote_write` only reaches
the standby's memory, while a vote reports the WAL on disk (R7)."""


@frozen
class Policy:
    """The parsed cluster configuration. Units are seconds, bytes and fractions of one."""

    ttl_s: float = 6.0
    failure_timeout_s: float = 2.0
    loop_wait_s: float = 1.0
    renew_interval_s: float = 0.5
    guard_margin_s: float = 0.5
    clock_drift: float = 0.01
    primary_start_timeout_s: float = 60.0
    primary_stop_timeout_s: float = 5.0
    start_timeout_set: bool = False
    stop_timeout_set: bool = False
    """A timeout that the operator has set also ends work that progresses."""
    maximum_lag_on_failover_bytes: int = 1 << 20
    synchronous_mode: str = "quorum"
    synchronous_mode_strict: bool | None = None
    """None: it depends on the members; see `synchronous.is_strict`"""
    synchronous_node_count: int = 1
    commit_wait: str = "auto"
    pooled_sessions: str = "pin"
    drain_timeout_s: float = 3.0
    api_certificates: str = "members"
    maximum_lag_on_syncnode_bytes: int | None = None
    """None: any streaming standby can be synchronous, whatever its lag"""
    fencing: str = "quorum"
    zones: tuple[str, ...] = ()
    """the zones that members may be tagged with"""
    synchronous_cross_site: str = "any"
    """`read_policy` makes it prefer_remote where that is valid"""
    zone_failover: ZoneFailover | None = None
    site_failover: SiteFailover | None = None
    citus: CitusPolicy | None = None
    failsafe_mode: bool = False
    slots: tuple[str, ...] = ()
    """permanent physical replication slots, kept across failovers"""
    ignore_slots: frozenset[str] = frozenset()
    """slots that the appliance does not manage, whatever their names"""
    member_slots_ttl_s: float = math.inf
    """maximum time to retain WAL for an offline member; low disk space may end retention earlier"""
    use_pg_rewind: bool = True
    restore_command: str = ""
    """how members with the tag nostream get their WAL"""
    parameters: Mapping[str, str] = field(default_factory=dict)
    parameters_primary: Mapping[str, str] = field(default_factory=dict)
    parameters_standby: Mapping[str, str] = field(default_factory=dict)
    """role-specific overrides of `parameters`"""
    pg_hba: tuple[str, ...] = ()
    pg_ident: tuple[str, ...] = ()
    pg_hba_primary: tuple[str, ...] = ()
    pg_hba_standby: tuple[str, ...] = ()
    pg_ident_primary: tuple[str, ...] = ()
    pg_ident_standby: tuple[str, ...] = ()
    """role-specific replacements of `pg_hba` and `pg_ident`; empty: none"""
    basebackup: tuple[str, ...] = ()
    """additional arguments of pg_basebackup"""
    backup: BackupPolicy = field(default_factory=BackupPolicy)
    integrity: IntegrityPolicy = field(default_factory=IntegrityPolicy)
    activity: ActivityPolicy = field(default_factory=ActivityPolicy)
    logical: LogicalPolicy = field(default_factory=LogicalPolicy)
    source: Source | None = None
    """what a standby cluster follows"""
    parameters_standby_leader: Mapping[str, str] = field(default_factory=dict)
    pg_hba_standby_leader: tuple[str, ...] = ()
    pg_ident_standby_leader: tuple[str, ...] = ()
    parameters_tuned: Mapping[str, str] = field(default_factory=dict)
    """derived from the hosts; `parameters` includes those that the operator has not set"""
    roles: Mapping[str, Role] = field(default_factory=dict)
    databases: Mapping[str, Database] = field(default_factory=dict)
    accepted_findings: Mapping[str, str] = field(default_factory=dict)
    """the operator's reasons for findings of `doctor`, by CODE or CODE@MEMBER"""

    def of_standby_leader(self) -> "Policy":
        """Return the policy with the standby leader's own settings in place of those of other standbys."""
        return replace(
            self,
            parameters_standby={**self.parameters_standby, **self.parameters_standby_leader},
            pg_hba_standby=self.pg_hba_standby_leader or self.pg_hba_standby,
            pg_ident_standby=self.pg_ident_standby_leader or self.pg_ident_standby,
        )

    def parameters_of(self, *, in_recovery: bool) -> Mapping[str, str]:
        """Return the PostgreSQL parameters for a standby or a primary, with lower-case names."""
        own = self.parameters_standby if in_recovery else self.parameters_primary
        return {name.lower(): value for name, value in (*self.parameters.items(), *own.items())}

    def with_citus(self, parameters: Mapping[str, str]) -> Mapping[str, str]:
        """Add what a Citus group needs. Call it again after node.yml has overridden parameters."""
        return parameters if self.citus is None else citus_policy.parameters(self.citus, parameters)

    def hba_of(self, *, in_recovery: bool) -> tuple[str, ...]:
        return (self.pg_hba_standby if in_recovery else self.pg_hba_primary) or self.pg_hba

    def ident_of(self, *, in_recovery: bool) -> tuple[str, ...]:
        return (self.pg_ident_standby if in_recovery else self.pg_ident_primary) or self.pg_ident

    @property
    def archives(self) -> bool:
        """Whether archiving is on, so that a shutdown may have to wait for the archiver."""
        mode = self.parameters_of(in_recovery=False).get("archive_mode", "off")
        return self.backup.enabled or mode.lower() not in {"off", "false", "no", "0"}

    @property
    def lease_s(self) -> float:
        """How long the holder trusts a renewal, measured from before it sent the request (R3)."""
        return self.ttl_s * (1 - self.clock_drift)

    @property
    def depose_after_s(self) -> float:
        """How long after the last confirmed renewal the Raft leader revokes the lease (R3)."""
        return self.ttl_s * (1 + self.clock_drift)

    @property
    def all_heard_after_s(self) -> float:
        """Time by which a new Raft leader has a report from every live node. Nodes report to it immediately.

        It is shorter than `failure_timeout`: if the failed Raft leader was also a standby, commits stall for both in
        sequence.
        """
        return max(2 * self.renew_interval_s, self.failure_timeout_s / 2)

    @property
    def ask_after_s(self) -> float:
        """Time since the last renewal at which a primary asks its synchronous standbys for confirmation (R16).

        It is half the time until fencing starts, by which a Raft election has usually finished. It is earlier if the
        read lease would end first (R9a).
        """
        if self.fencing == "lease":
            return 0.3 * self.ttl_s
        return min(0.3 * self.ttl_s, 0.75 * self.failure_timeout_s)

    @property
    def fence_below_s(self) -> float:
        """Remaining lease time at which the node stops its primary. Fencing starts at 60 % of ttl (R4)."""
        return self.lease_s - 0.6 * self.ttl_s


def _pinning(key: str, value: object) -> Iterator[str]:
    if value == "pin":
        yield key


def _logical_slots(key: str, slots: object) -> Iterator[str]:
    if isinstance(slots, Mapping):
        yield from (f"{key}.{name}" for name, slot in slots.items() if _has_type_logical(slot))


_TOP: Mapping[str, Setting] = {
    "ttl": Setting("ttl_s", duration_s, since_format=1),
    "failure_timeout": Setting("failure_timeout_s", duration_s, since_format=1),
    "loop_wait": Setting("loop_wait_s", duration_s, since_format=1),
    "renew_interval": Setting("renew_interval_s", duration_s, since_format=1),
    "guard_margin": Setting("guard_margin_s", duration_s, since_format=1),
    "clock_drift": Setting("clock_drift", read.share, since_format=1),
    "primary_start_timeout": Setting("primary_start_timeout_s", duration_s, since_format=1),
    "primary_stop_timeout": Setting("primary_stop_timeout_s", duration_s, since_format=1),
    "maximum_lag_on_failover": Setting("maximum_lag_on_failover_bytes", size_bytes, since_format=1),
    "synchronous_mode": Setting("synchronous_mode", read.choice("off", "on", "quorum"), since_format=1),
    "synchronous_mode_strict": Setting("synchronous_mode_strict", read.flag, since_format=1),
    "synchronous_node_count": Setting("synchronous_node_count", read.count, since_format=1),
    "commit_wait": Setting("commit_wait", read.choice("auto", "required", "off"), since_format=4),
    "pooled_sessions": Setting(
        "pooled_sessions",
        read.choice("pin", "refuse", "report", "off"),
        since_format=5,
        later=(LaterValues(6, _pinning),),
    ),
    "drain_timeout": Setting("drain_timeout_s", read.drain_timeout_s, since_format=5),
    "api_certificates": Setting("api_certificates", read.choice("members", "any"), since_format=5),
    "maximum_lag_on_syncnode": Setting("maximum_lag_on_syncnode_bytes", read.lag, since_format=1),
    "zones": Setting("zones", read.zones, since_format=1),
    "synchronous_cross_site": Setting(
        "synchronous_cross_site", read.choice("any", "prefer_remote", "prefer_local"), since_format=2
    ),
    "failsafe_mode": Setting("failsafe_mode", read.flag, since_format=1),
    "slots": Setting("slots", read.slots, since_format=1, later=(LaterValues(2, _logical_slots),)),
    "ignore_slots": Setting("ignore_slots", read.ignored, since_format=1),
    "member_slots_ttl": Setting("member_slots_ttl_s", duration_s, since_format=1),
    "accepted_findings": Setting("accepted_findings", read.reasons, since_format=7),
    **declared_policy.SETTINGS,
}
_FAILOVER: Mapping[str, Setting] = {
    "fencing": Setting("fencing", read.choice("quorum", "lease"), since_format=1),
}
_POSTGRESQL: Mapping[str, Setting] = {
    "parameters": Setting("parameters", read.parameters, since_format=1),
    "parameters_tuned": Setting("parameters_tuned", read.parameters, since_format=4),
    "parameters_primary": Setting("parameters_primary", read.parameters, since_format=1),
    "parameters_standby": Setting("parameters_standby", read.parameters, since_format=1),
    "parameters_replica": Setting("parameters_standby", read.parameters, since_format=1),
    "pg_hba": Setting("pg_hba", read.lines, since_format=1),
    "pg_ident": Setting("pg_ident", read.lines, since_format=1),
    "pg_hba_primary": Setting("pg_hba_primary", read.lines, since_format=2),
    "pg_hba_standby": Setting("pg_hba_standby", read.lines, since_format=2),
    "pg_hba_replica": Setting("pg_hba_standby", read.lines, since_format=2),
    "pg_ident_primary": Setting("pg_ident_primary", read.lines, since_format=2),
    "pg_ident_standby": Setting("pg_ident_standby", read.lines, since_format=2),
    "pg_ident_replica": Setting("pg_ident_standby", read.lines, since_format=2),
    "basebackup": Setting("basebackup", read.basebackup, since_format=2),
    "parameters_standby_leader": Setting("parameters_standby_leader", read.parameters, since_format=2),
    "pg_hba_standby_leader": Setting("pg_hba_standby_leader", read.lines, since_format=2),
    "pg_ident_standby_leader": Setting("pg_ident_standby_leader", read.lines, since_format=2),
    "recovery_conf": Setting("restore_command", read.recovery_conf, since_format=1),
    "use_pg_rewind": Setting("use_pg_rewind", read.flag, since_format=1),
}
_SECTIONS = {
    "": _TOP,
    "failover": _FAILOVER,
    "postgresql": _POSTGRESQL,
    "backup": backup_policy.SETTINGS,
    "integrity": integrity_policy.SETTINGS,
    "activity": activity_policy.SETTINGS,
    "logical_slots": slot_policy.SETTINGS,
    zone_policy.SECTION: zone_policy.SETTINGS,
    standby_policy.SECTION: standby_policy.SETTINGS,
    site_policy.SECTION: site_policy.SETTINGS,
    citus_policy.SECTION: citus_policy.SETTINGS,
}
_PLAIN_SECTIONS = {
    "backup": BackupPolicy,
    "integrity": IntegrityPolicy,
    "activity": ActivityPolicy,
    zone_policy.SECTION: ZoneFailover,
    site_policy.SECTION: SiteFailover,
}
SECTIONS = frozenset(_SECTIONS) - {""}
SETTINGS = {
    f"{section}.{name}".removeprefix("."): setting
    for section, table in _SECTIONS.items()
    for name, setting in table.items()
}
"""All settings by dotted key."""
KNOWN_KEYS = tuple(SETTINGS)


def given_settings(document: Mapping[str, object]) -> Iterator[tuple[str, object]]:
    """Yield every setting by dotted key. `parameters` counts as one setting."""
    for key, value in document.items():
        if key in _SECTIONS and isinstance(value, Mapping):
            yield from ((f"{key}.{k}", v) for k, v in value.items())
        else:
            yield str(key), value


def read_setting(key: str, value: object) -> tuple[str, object]:
    """Parse one setting into its `Policy` field name and value."""
    if key in _SECTIONS:
        raise ConfigError(f"{key}: expected a section with settings, got {value!r}")
    section, _, name = key.rpartition(".")
    table = _SECTIONS.get(section, {})
    if name not in table:
        raise ConfigError(unknown_setting(key, value))
    for below in (f"{key}.{inner}" for inner in value) if isinstance(value, Mapping) else ():
        if below in patroni.REFUSED:
            raise ConfigError(unknown_setting(below))
    return table[name].field, table[name].read(key, value)


def field_of(key: str) -> str:
    """Return the dotted name of the `Policy` field for a known key."""
    section, _, name = key.rpartition(".")
    return _SECTIONS[section][name].field


_TYPO_SIMILARITY = 0.85
_ONE_WORD_PARAMETERS = frozenset({"autovacuum", "datestyle", "fsync", "intervalstyle", "jit", "timezone"})


def unknown_setting(key: str, value: object = None) -> str:
    if key in patroni.REFUSED:
        return patroni.refusal(key, patroni.REFUSED[key])
    if key in patroni.NOT_NEEDED:
        return patroni.note(key, patroni.NOT_NEEDED[key])
    if key in patroni.LOCAL_REFUSED or key in patroni.LOCAL_NOT_NEEDED:
        return patroni.refusal(key, "this is Patroni's local file; apply the output of `patronictl show-config`")
    near = difflib.get_close_matches(key, KNOWN_KEYS, n=1)
    hint = f"did you mean {near[0]}?" if near else f"valid keys: {', '.join(KNOWN_KEYS)}"
    # A loose match misleads: the nearest key to PostgreSQL's lock_timeout is failure_timeout.
    is_typo = bool(difflib.get_close_matches(key, KNOWN_KEYS, n=1, cutoff=_TYPO_SIMILARITY))
    name = key.removeprefix("postgresql.").removeprefix("parameters.")
    if not is_typo and _resembles_parameter(name):
        while isinstance(value, Mapping) and value:  # the dot in an extension's parameter has made it a section
            inner, value = next(iter(value.items()))
            name = f"{name}.{inner}"
        otherwise = f"; otherwise, {hint}" if near else ""
        hint = f"if it is a PostgreSQL parameter, write postgresql.parameters.{name}{otherwise}"
    return f"{key}: unknown setting; {hint}"


def _resembles_parameter(name: str) -> bool:
    section, dot, _ = name.partition(".")
    if dot and section in _SECTIONS and section != "citus":  # the extension has parameters of that prefix
        return False
    return "_" in name or name.lower() in _ONE_WORD_PARAMETERS


def _slots(document: Mapping[str, object]) -> Mapping[str, object]:
    named = document.get("slots")
    return named if isinstance(named, Mapping) else {}


def _cluster_type(document: Mapping[str, object], name: str) -> object:
    slot = _slots(document).get(name)
    return slot.get("cluster_type") if isinstance(slot, Mapping) else None


def _has_type_logical(slot: object) -> bool:
    return isinstance(slot, Mapping) and slot.get("type") == "logical"


def read_policy(
    document: Mapping[str, object], *, election_max_s: float = ELECTION_MAX_S, follows: bool = False
) -> Policy:
    """Parse and validate a document. Raises ConfigError with all problems found.

    Constraints between settings are checked only if every setting parses. Their messages show the arithmetic.
    `follows` selects the slots of a standby cluster, which a linked site may be without `standby_cluster`.
    """
    values: dict[str, object] = {}
    problems: list[str] = []
    for key, value in given_settings(document):
        try:
            name, meant = read_setting(key, value)
            values[name] = meant
        except ConfigError as error:
            problems += error.problems
    if problems:
        raise ConfigError(*problems)
    values = citus_policy.nested(standby_policy.nested(slot_policy.nested(values, document)))
    for section, kind in _PLAIN_SECTIONS.items():
        own, values = read.split_section(values, section)
        values |= {section: kind(**own)} if own else {}  # an empty zone_failover or site_failover accepts no loss
    policy = _with_tuned(replace(Policy(), **values))  # type: ignore[arg-type]  # typed by the readers
    other = "primary" if follows or policy.source is not None else "standby"
    policy = replace(policy, slots=tuple(name for name in policy.slots if _cluster_type(document, name) != other))
    if "fencing" not in values and (policy.synchronous_mode == "off" or policy.citus is not None):
        policy = replace(policy, fencing="lease")
    if "synchronous_cross_site" not in values and policy.synchronous_mode != "off" and len(set(policy.zones)) > 1:
        policy = replace(policy, synchronous_cross_site="prefer_remote")
    if "primary_stop_timeout_s" not in values and policy.synchronous_mode == "off":
        # An immediate shutdown loses the WAL that has not been sent yet.
        policy = replace(policy, primary_stop_timeout_s=_PATIENT_STOP_S)
    start_set, stop_set = (f"primary_{step}_timeout_s" in values for step in ("start", "stop"))
    policy = replace(policy, start_timeout_set=start_set, stop_timeout_set=stop_set)
    if "renew_interval_s" not in values:
        derived = min(policy.loop_wait_s, policy.ttl_s / 12, policy.failure_timeout_s / 4, RENEW_LIMIT_S)
        policy = replace(policy, renew_interval_s=derived)
    longest_s = max(election_max_s, ELECTION_MAX_S)  # `apply` passes no timeout: all nodes must refuse alike
    times = _contradictory_times(policy, longest_s, derived="renew_interval_s" not in values)
    places = (*_contradictory_zones(policy), *_contradictory_sites(policy), *_contradictory_citus(policy))
    declared = declared_policy.contradictions(policy.roles, policy.databases, policy.citus)
    if problems := [*_contradictory_modes(policy), *places, *_second_archiver(policy), *times, *declared]:
        raise ConfigError(*problems)
    return replace(policy, parameters=policy.with_citus(policy.parameters)) if policy.citus else policy


def _with_tuned(policy: Policy) -> Policy:
    overridden = {name.lower() for name in policy.parameters}
    tuned = {name: value for name, value in policy.parameters_tuned.items() if name.lower() not in overridden}
    return replace(policy, parameters={**tuned, **policy.parameters}) if tuned else policy


def permanent_slots(document: Mapping[str, object]) -> tuple[str, ...]:
    """Return the physical slots that may have been created for a document that has already been validated.

    That includes logical slots without a type, which release 0.1.0 created as physical ones.
    """
    return tuple(name for name, slot in _slots(document).items() if not _has_type_logical(slot))


def merged(document: Mapping[str, object], patch: Mapping[str, object], *, any_case: bool = False) -> dict[str, object]:
    """Apply a JSON merge patch (RFC 7386). None resets a setting to its default.

    A PostgreSQL parameter in the patch replaces the stored one, whatever the case of their names.
    """
    patched = {key.lower() for key in patch} if any_case else set()
    changed = {key: value for key, value in document.items() if key.lower() not in patched}
    for key, value in patch.items():
        before = changed.pop(key, None)
        if isinstance(value, Mapping):
            below = merged(before if isinstance(before, Mapping) else {}, value, any_case=key in PARAMETER_SECTIONS)
            if below or not value or key == "connect":  # an empty list of roles differs from none
                changed[key] = below
        elif value is not None:
            changed[key] = value
    return changed


def flat(document: Mapping[str, object]) -> dict[str, object]:
    """Return the document's settings by dotted key."""
    return dict(given_settings(document))


OF_A_LEASE = frozenset({"ttl", "clock_drift", "guard_margin"})
"""Settings that a lease keeps from the time it was granted."""


@lru_cache(maxsize=8)
def stored_policy(config: Config, *, follows: bool = False) -> Policy:
    """Act as `read_policy`, but parse each version of the configuration only once."""
    return read_policy(config.document, follows=follows)


def policy_in_force(state: ClusterState) -> Policy:
    """Return the configured policy, with the timing of the current lease.

    A lease keeps the ttl it was granted with. With a shorter ttl the Raft leader would revoke it before the holder's
    own deadline, and a margin meant for a longer ttl could consume the whole lease. New values apply from the next
    primary election (R3). Raises ConfigError like `read_policy`.
    """
    appointment = state.appointment
    policy = stored_policy(state.config, follows=state.site is not None and state.last_primary is None)
    if appointment is None:
        return policy
    renew_s = min(policy.renew_interval_s, appointment.ttl_s / 12)
    return replace(
        policy,
        ttl_s=appointment.ttl_s,
        clock_drift=appointment.clock_drift,
        guard_margin_s=appointment.guard_margin_s,
        renew_interval_s=renew_s,
    )


def _least_ttl_s(policy: Policy, elections_s: float, *, derived: bool) -> float:
    """Return the smallest valid ttl, rounded up to 10 ms. An unset renew_interval grows with the ttl."""
    if not derived:
        return math.ceil((policy.renew_interval_s + elections_s) / 0.6 * 100) / 100
    longest_s = min(policy.loop_wait_s, policy.failure_timeout_s / 4, RENEW_LIMIT_S)
    growing_s = elections_s / (0.6 - 1 / 12)
    least_s = growing_s if growing_s / 12 <= longest_s else (longest_s + elections_s) / 0.6
    return math.ceil(least_s * 100) / 100


def _second_archiver(policy: Policy) -> Iterator[str]:
    if policy.backup.enabled and policy.source is not None:
        yield "backup.enabled: a standby cluster takes no backups; set it to false until the cluster is promoted"
    for name in ("parameters", "parameters_primary", "parameters_standby") if policy.backup.enabled else ():
        yield from backup_policy.second_archiver(f"postgresql.{name}", getattr(policy, name))


def _contradictory_modes(policy: Policy) -> Iterator[str]:
    if policy.synchronous_mode_strict and policy.synchronous_mode == "off":
        yield (
            "synchronous_mode_strict: requires synchronous replication, but synchronous_mode is off; set"
            " synchronous_mode to quorum or on, or remove this setting"
        )
    if policy.fencing == "quorum" and policy.synchronous_mode == "off":
        yield (
            "failover.fencing: quorum fencing requires synchronous replication, but synchronous_mode is off; set it to"
            " lease, or remove this setting"
        )
    if policy.failsafe_mode and policy.synchronous_mode == "off":
        yield (
            "failsafe_mode: requires synchronous standbys to confirm that no other primary is elected, but"
            " synchronous_mode is off; set synchronous_mode to quorum or on, or remove this setting"
        )
    waits = next((v for n, v in policy.parameters.items() if n.lower() == "synchronous_commit"), "on")
    if policy.synchronous_mode != "off" and waits.lower() not in WAITS_FOR_THE_DISK:
        yield (
            f"postgresql.parameters.synchronous_commit: with {waits!r} commits do not wait for a standby's disk; use on"
            " or remote_apply, and lower it only in the sessions or roles that may lose commits"
        )


def _contradictory_zones(policy: Policy) -> Iterator[str]:
    prefers, failover = policy.synchronous_cross_site != "any", policy.zone_failover
    for key, is_set in (("synchronous_cross_site", prefers), ("zone_failover", failover is not None)):
        if is_set and len(set(policy.zones)) < 2:
            yield f"{key}: needs at least two zones; list them, for example zones: [east, west, third]"
    if prefers and policy.synchronous_mode == "off":
        yield "synchronous_cross_site: synchronous_mode is off; set it to quorum or on, or remove this setting"
    if failover is not None and failover.after_s < policy.ttl_s:
        yield f"zone_failover.after: {failover.after_s:g}s is less than ttl; use at least {policy.ttl_s:g}s"
    if failover is not None and policy.failsafe_mode:
        yield (
            "zone_failover: conflicts with failsafe_mode, in which a partitioned zone keeps accepting writes; remove"
            " one of them"
        )


def _contradictory_sites(policy: Policy) -> Iterator[str]:
    failover, least_s = policy.site_failover, site_policy.LEAST_TTLS * policy.ttl_s
    if failover is not None and failover.after_s < least_s:
        yield f"site_failover.after: {failover.after_s:g}s is less than 3 x ttl; use at least {least_s:g}s"
    if failover is not None and policy.failsafe_mode:
        yield (
            "site_failover: conflicts with failsafe_mode, in which a primary accepts writes without its cluster's"
            " state; remove one of them"
        )


def _contradictory_citus(policy: Policy) -> Iterator[str]:
    """R27: a failover loses no prepared transaction, and two primaries of a group never run at once."""
    if policy.citus is None:
        return
    yield from citus_policy.contradictions(policy.citus, policy.parameters_of(in_recovery=False))
    if policy.synchronous_mode == "off":
        yield "synchronous_mode: with off, a failover of a Citus group can split a transaction; use quorum or on"
    if policy.fencing == "quorum":
        yield (
            "failover.fencing: with quorum, a Citus group's old primary can roll back the new one's transactions; set"
            " it to lease, or remove this setting"
        )
    if policy.source is not None:
        yield "standby_cluster: a Citus group cannot be a standby cluster; set citus after the promotion"


def _contradictory_times(policy: Policy, election_max_s: float, *, derived: bool) -> Iterator[str]:
    if policy.failure_timeout_s < 0.5:
        yield f"failure_timeout: {policy.failure_timeout_s:g}s is below the minimum of 500ms"
    for key, value_s in (("loop_wait", policy.loop_wait_s), ("renew_interval", policy.renew_interval_s)):
        if value_s <= 0:
            yield f"{key}: {value_s:g}s must be above 0s; remove it, or use for example 500ms"
    for key, value_s, meant in (
        (
            "primary_start_timeout",
            policy.primary_start_timeout_s,
            "by default a crash already causes an immediate failover",
        ),
        ("primary_stop_timeout", policy.primary_stop_timeout_s, "this timeout cannot be disabled"),
    ):
        if value_s < 1:  # in Patroni, 0 has a special meaning
            yield f"{key}: {value_s:g}s is below the minimum of 1s ({meant}); remove it, or use for example 60s"
    if policy.renew_interval_s > RENEW_LIMIT_S:
        yield f"renew_interval: {policy.renew_interval_s:g}s is above the maximum of {RENEW_LIMIT_S:g}s"
    if policy.failure_timeout_s < 4 * policy.renew_interval_s - 1e-9:
        yield (
            f"failure_timeout: {policy.failure_timeout_s:g}s is less than 4 x renew_interval ="
            f" {4 * policy.renew_interval_s:g}s; raise it or lower renew_interval"
        )
    elections_s = 2 * election_max_s + 0.5
    need = policy.renew_interval_s + elections_s
    if 0.6 * policy.ttl_s < need - 1e-9:
        least = _least_ttl_s(policy, elections_s, derived=derived)
        yield (
            f"ttl: 60 % of {policy.ttl_s:g}s is {0.6 * policy.ttl_s:g}s, less than renew_interval + 2 x the longest"
            f" Raft election timeout + 0.5s = {need:g}s; raise ttl to at least {least:g}s"
        )
    elif not 0.1 <= policy.guard_margin_s < policy.fence_below_s:
        yield (
            f"guard_margin: {policy.guard_margin_s:g}s must be at least 100ms and less than {policy.fence_below_s:g}s,"
            " the lease time that remains when fencing starts"
        )
