"""Requests to change the cluster configuration: check the caller's scope and the new settings."""

import re
from collections.abc import Iterator, Mapping

from appliance.cluster import config_input, durability, spelling
from appliance.cluster.apply import apply
from appliance.cluster.backup.policy import BackupPolicy
from appliance.cluster.commands import (
    SetConfig,
)
from appliance.cluster.config import ELECTION_MAX_S, Policy, read_policy
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.declared.commands import DeclareDrops
from appliance.cluster.defaults import REPLICATION_PLACES
from appliance.cluster.records import Right
from appliance.cluster.redaction import is_redacted
from appliance.cluster.refusal import Refusal
from appliance.cluster.standby.values import StandbyStage
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.frozen import replace
from appliance.ha.admission.config_scope import needing_admin
from appliance.ha.admission.protections import change_checks
from appliance.ha.admission.spec import RequestContext
from appliance.ha.admission.standby_cluster import role_checks
from appliance.ha.election.eligibility import initialised_check
from appliance.ha.model import conflicts, requests
from appliance.ha.model.checks import Check
from appliance.ha.model.conflicts import Conflicts, Outcome
from appliance.ha.slots.members import DECODES_ON_DEMAND

_LEAST = {"max_connections": 25, "max_locks_per_transaction": 32, "max_worker_processes": 2}
"""Patroni's minimums."""
_SLOT_PARAMETERS = {
    "sync_replication_slots": "|off|false|no|0",
    "synchronized_standby_slots": "",
    "idle_replication_slot_timeout": r"|0\s*[a-z]*",
}
"""With the values that turn each off."""
_SENDERS_OF_A_COPY = 2
"""pg_basebackup uses one WAL sender for the files and one for the WAL."""


def config_checks(
    state: ClusterState,
    document: Mapping[str, object],
    version: int | None,
    right: Right,
    election_max_s: float = ELECTION_MAX_S,
    major: int = 0,
) -> tuple[Check, ...]:
    """Run the checks that come before any PostgreSQL tests the new configuration.

    `version` is the version that the change is based on, or None to skip that check. `election_max_s` is the Raft
    leader's own setting, which is not in the cluster state. A change of synchronous standbys in progress is no
    obstacle, because the next change merges with it (R8). `major` is PostgreSQL's version, or 0 if unknown.
    """
    current = state.config.version
    same = version is None or version == current
    moved = f"the configuration is now at version {current}, not {version}: review it and retry"
    refused = apply(state, SetConfig(current, document)).refused or ""
    code, message = Refusal.parse(refused)
    if code not in {"", "config.invalid"}:  # a demotion or promotion that is not possible now
        return (Check(code, "", False, message),)
    problem = message or _unreadable(document, election_max_s) or _new_problems(state, document, major)
    checks = (
        initialised_check(state),
        Check("config.version", "", same, f"version {current} is current" if same else moved),
        Check("config.invalid", "", not problem, problem or "the configuration is valid"),
    )
    if problem:
        return checks
    before, policy = read_policy(state.config.document), read_policy(document)
    return (
        *_right_checks(before, policy, right),
        *checks,
        minimums_check(state, policy, before),
        *(Check("config.gives_up", "", True, loss) for loss in _losses(before, policy)),
    )


def _losses(before: Policy, policy: Policy) -> Iterator[str]:
    """Name what is given up by leaving out a setting, which the list of changed keys does not make clear."""
    for name in sorted({*before.slots, *before.logical.declared} - {*policy.slots, *policy.logical.declared}):
        yield f"DROPS slots.{name} once it is idle; its consumer loses what it has not received"
    if before.commit_wait != policy.commit_wait == "off":
        yield "STOPS commit_wait at the next restart; a failover can then lose a cancelled commit"
    if before.pooled_sessions != policy.pooled_sessions == "off":
        yield (
            "STOPS pooled_sessions: pooled clients can be disconnected once, and then share their settings, role"
            " and unnamed statement"
        )
    elif before.pooled_sessions == "refuse" and policy.pooled_sessions in {"pin", "report"}:
        yield (
            "STOPS refusing LISTEN, session advisory locks and similar state: such a client keeps its server connection"
        )
    if (before.api_certificates, policy.api_certificates) == ("members", "any"):
        yield "GRANTS the scope admin to every certificate that a CA in tls.ca has signed"
    was, now = before.backup, policy.backup
    if was.enabled and not now.enabled:
        yield "STOPS backups and WAL archiving; later commits cannot be restored"
    elif was.enabled and now.keep_days < was.keep_days:
        yield f"SHORTENS backup.keep from {was.keep_days} to {now.keep_days} days; older recovery points expire"
    if _reduces_second(was, now):
        change = "SHORTENS the retention of" if now.second else "STOPS backups and WAL archiving to"
        yield f"{change} the second repository"


def _reduces_second(was: BackupPolicy, now: BackupPolicy) -> bool:
    return was.enabled and was.second and (not now.second or now.second_keep_days < was.second_keep_days)


def _unreadable(document: Mapping[str, object], election_max_s: float) -> str:
    try:
        read_policy(document, election_max_s=election_max_s)
    except ConfigError as error:
        return str(error)
    return (
        "the configuration contains redacted secrets: replace each [HIDDEN], or fetch it with scope admin"
        if is_redacted(document)
        else ""
    )


def _new_problems(state: ClusterState, document: Mapping[str, object], major: int) -> str:
    """Return the problems that `apply` accepts. One that the current configuration has does not block a change."""
    known = set(_tolerated(state.config.document, major))
    return "; ".join(line for line in _tolerated(document, major) if line not in known)


def _tolerated(document: Mapping[str, object], major: int) -> tuple[str, ...]:
    policy = read_policy(document)
    return (*durability.problems(policy), *_against_logical_slots(policy, major), *config_input.ambiguities(document))


def _against_logical_slots(policy: Policy, major: int) -> Iterator[str]:
    """Check what would keep logical slots from working, or would compete with the appliance for them (R21)."""
    roles = [policy.parameters_of(in_recovery=in_recovery) for in_recovery in (False, True)]
    decodes = major >= DECODES_ON_DEMAND or all(given.get("wal_level", "").lower() == "logical" for given in roles)
    if policy.logical.declared and not decodes:
        yield f"slots.{min(policy.logical.declared)}: a logical slot needs postgresql.parameters.wal_level: logical"
    for name, off in _SLOT_PARAMETERS.items():
        if any(not re.fullmatch(off, given.get(name, "").strip().lower()) for given in roles):
            yield f"postgresql.parameters.{name}: the appliance keeps logical slots on all members itself; remove it"


def _right_checks(before: Policy, policy: Policy, right: Right) -> tuple[Check, ...]:
    if right is Right.ADMIN:
        return ()
    was, now = before.backup, policy.backup
    if was.enabled and (not now.enabled or now.keep_days < was.keep_days or _reduces_second(was, now)):
        detail = (
            f"disabling backups or shortening backup.keep gives up recovery points, so it needs the scope {Right.ADMIN}"
        )
        return (Check("access.right", "", False, detail),)
    if changed := ", ".join(needing_admin(before, policy)):
        detail = f"a change of {changed} needs the scope {Right.ADMIN}; {right} may change only tuning settings"
        return (Check("access.right", "", False, detail),)
    return (Check("access.right", "", True, "no privileged setting is changed"),)


def minimums_check(state: ClusterState, policy: Policy, before: Policy | None = None) -> Check:
    """Check that the limits suffice for all members and slots. A shortfall that existed `before` is ignored."""
    known = set() if before is None else set(_too_little(state, before))
    problem = "; ".join(line for line in _too_little(state, policy) if line not in known)
    return Check("config.minimum", "", not problem, problem or "the limits suffice for all members and slots")


def _too_little(state: ClusterState, policy: Policy) -> Iterator[str]:
    others = sum(member.role is not NodeRole.WITNESS for member in state.members.values()) - 1
    logical = {**{name: slot.spec for name, slot in state.logical_slots.kept.items()}, **policy.logical.declared}
    # Copying logical slots takes a seed in each database, and one temporary slot.
    slots = (
        len(policy.slots)
        + bool(state.site)
        + len(logical)
        + len({spec.database for spec in logical.values()})
        + bool(logical)
    )
    needed = {
        **{name: (least, "") for name, least in _LEAST.items()},
        "max_wal_senders": (others + _SENDERS_OF_A_COPY, f" for {others} standbys and a base backup"),
        "max_replication_slots": (others + slots + 1, f" for {others} standbys, {slots} slots and a base backup"),
    }
    given = dict.fromkeys(("max_wal_senders", "max_replication_slots"), str(REPLICATION_PLACES))
    given |= {name.lower(): value.strip() for name, value in policy.parameters.items()}
    for name, (least, why) in needed.items():
        if (number := spelling.pg_integer(given.get(name, ""))) is not None and number < least:
            yield f"postgresql.parameters.{name}: {given[name]} is too low{why}; set it to at least {least}"


def check_configure(request: requests.Configure, context: RequestContext) -> tuple[Check, ...]:
    document = request.document(context.state.config.document)
    majors = (seen.report.server_version // 10000 for seen in context.reports.values())
    major = min(filter(None, majors), default=0) if context.state.upgrade is None else 0  # it may be rolled back
    checks = config_checks(context.state, document, request.version, context.right, context.election_max_s, major)
    if not all(check.ok for check in checks):
        return checks
    given_up = change_checks(context.state, document, context.reports)
    return (*checks, *given_up, *role_checks(context, read_policy(document)))


def configure_command(request: requests.Configure, context: RequestContext) -> SetConfig | DeclareDrops:
    present, order = context.state.config, context.order
    document = request.document(present.document)
    if request.drops:
        return DeclareDrops(present.version, document, context.state.epoch, request.drops, order)
    return SetConfig(present.version, document, order.at, order.requester, order.reason)


def configure_conflicts(request: requests.Configure, context: RequestContext) -> Conflicts:
    """A demotion or promotion needs an idle cluster. Disabling backups takes the repository away."""
    state, wanted = context.state, read_policy(request.document(context.state.config.document))
    follows = state.standby is not None and state.standby.stage is StandbyStage.FOLLOWING
    changes_role = state.site is None and (follows if wanted.source is None else state.standby is None)
    if state.backups.stanza and not wanted.backup.enabled:
        return replace(conflicts.EXCLUSIVE if changes_role else conflicts.REPOSITORY, backup=Outcome.CANCEL)
    return conflicts.EXCLUSIVE if changes_role else conflicts.CHANGE
