"""Build the responses of Patroni's read routes, so that tools set up for Patroni work unchanged.

Keys that Patroni omits when false are omitted here too, because check_patroni tests for their presence.
"""

import json
from collections.abc import Iterator, Mapping
from datetime import datetime

from appliance import __version__
from appliance.api.patroni.health import health, replication_state, tidy
from appliance.cluster.addresses import parse_address
from appliance.cluster.json_values import to_json
from appliance.cluster.lsn import format_lsn
from appliance.cluster.records import Operation, OperationKind, Phase
from appliance.cluster.redaction import hidden_setting
from appliance.cluster.state import ClusterState
from appliance.cluster.synchronous import vouchers
from appliance.cluster.values import Member, NodeRole, Scalar
from appliance.cluster.zones.members import zone_of
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.reports import ReportSeen
from appliance.status.cluster import UNKNOWN, hidden_pending, member_state
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import NodeSnapshot
from appliance.words import utc_datetime

EMULATED_VERSION = "5.0.0"
"""The emulated Patroni API version. check_patroni reads it."""


HEALTH_TAGS_BYTES = 2048
"""The size of the tags in the body of a health check. `/patroni` and `/cluster` show all tags."""

_PRIVATE_KEYS = frozenset({"usename", "pending_restart_reason"})

Document = dict[str, object]


def read(
    snapshot: NodeSnapshot, path: str, query: Mapping[str, str], now_s: float, *, secrets: bool = False
) -> tuple[int, object | None]:
    """Return the status and body for a GET outside `/api`. A body of None means an empty response."""
    match tidy(path).split("/")[1]:
        case "patroni":
            return 200, patroni_document(snapshot, now_s)
        case "cluster":
            return 200, cluster_document(snapshot, now_s)
        case "history":
            return 200, history_document(snapshot.state)
        case "config":
            return (
                (200, config_document(snapshot.state, secrets=secrets))
                if snapshot.state.config.version
                else (502, None)
            )
        case "failsafe":
            confirming = failsafe_document(snapshot)
            return (200, confirming) if confirming else (502, None)
        case "liveness" | "readiness":
            return health(snapshot, path, query, now_s), None
        case _:
            document = patroni_document(snapshot, now_s, tags_limit_bytes=HEALTH_TAGS_BYTES)
            return health(snapshot, path, query, now_s), document


def for_strangers(document: object) -> object:
    """Leave out the names of roles and the values of settings, at any depth."""
    if isinstance(document, list):
        return [for_strangers(item) for item in document]
    if isinstance(document, Mapping):
        return {key: for_strangers(value) for key, value in document.items() if key not in _PRIVATE_KEYS}
    return document


def config_document(state: ClusterState, *, secrets: bool) -> Document:
    """Return the cluster configuration with `pause` added, which is a setting in Patroni."""
    document = to_json(state.config.document)
    return {
        **(document if secrets else hidden_setting("", document)),
        **({"pause": True} if state.pause is not None else {}),
    }


def failsafe_document(snapshot: NodeSnapshot) -> Mapping[str, str]:
    """Return the primary and the standbys that must confirm it without a quorum (R16). Empty if the mode is off."""
    state = snapshot.state
    if not snapshot.policy.failsafe_mode:
        return {}
    confirming = vouchers(state.sync)
    if state.appointment is not None and confirming:
        names = {state.appointment.node, *confirming}
    else:  # without synchronous standbys, every member with data counts
        names = {member.name for member in state.members.values() if member.role is not NodeRole.WITNESS}
    members = (state.members.get(name) for name in sorted(names))
    return {member.name: f"{member.api_url}/patroni" for member in members if member is not None}


def patroni_document(snapshot: NodeSnapshot, now_s: float, *, tags_limit_bytes: int | None = None) -> Document:
    """Return the body of `/patroni` and of the health checks."""
    status = CurrentStatus.at(snapshot, now_s)
    state, report, observation = snapshot.state, snapshot.report, snapshot.observation
    document: Document = {"state": report.status, "role": _role(status)}
    if status.instance is not None:
        document |= _instance(status)
    synchronous = status.synchronous_role(status.me)
    optional = {
        synchronous or "sync_standby": synchronous is not None,
        "cluster_unlocked": state.leader is None or not status.in_contact(status.policy.ttl_s),
        "pending_restart": bool(report.pending),
        "pause": state.pause is not None,
        "watchdog_failed": observation.watchdog is not None and observation.watchdog.keeps_from_promotion,
        "failsafe_mode_is_active": observation.vouched_by is not None or observation.promised_left_s > 0,
    }
    document |= {key: True for key, shown in optional.items() if shown}
    if report.pending:
        document["pending_restart_reason"] = to_json(hidden_pending(report.pending))
    document |= _scheduled_restart(state, status.me)
    document["dcs_last_seen"] = _last_contact(snapshot)
    if tags := status.member.tags:
        document["tags"] = dict(tags) if tags_limit_bytes is None else _smallest(tags, tags_limit_bytes)
    document |= _site(status.member)
    identifier = state.system_identifier or observation.directory.system_identifier
    if identifier:
        document["database_system_identifier"] = identifier
    document["patroni"] = {
        "version": EMULATED_VERSION,
        "scope": snapshot.cluster,
        "name": snapshot.node,
        "implementation": f"pg-appliance {snapshot.version or __version__}",
    }
    return document


def _site(member: Member) -> Document:
    return {"site": zone} if (zone := zone_of(member)) else {}


def _smallest(tags: Mapping[str, Scalar], limit_bytes: int) -> Document:
    """Return as many whole tags as fit into the limit as JSON, preferring short ones."""
    kept = set[str]()
    for name in sorted(tags, key=lambda name: len(name) + len(str(tags[name]))):
        limit_bytes -= len(json.dumps({name: tags[name]}))
        if limit_bytes < 0:
            break
        kept.add(name)
    return {name: value for name, value in tags.items() if name in kept}


def _role(status: CurrentStatus) -> str:
    """Return the local PostgreSQL's actual role. While it does not respond, infer the role from the lease."""
    standby = "standby_leader" if status.state.standby_leader == status.me else "replica"
    if status.instance is not None:
        return standby if status.instance.in_recovery else "primary"
    if status.member.role is NodeRole.WITNESS:
        return "witness"
    if status.snapshot.observation.directory.kind is not DirectoryKind.CLUSTER:
        return "uninitialized"
    return "primary" if status.state.primary == status.me else standby


def _instance(status: CurrentStatus) -> Document:
    instance, report = status.instance, status.snapshot.report
    assert instance is not None
    document: Document = {"timeline": instance.timeline}
    if report.postmaster_start:
        document["postmaster_start_time"] = _timestamp(report.postmaster_start)
    if report.server_version:
        document["server_version"] = report.server_version
    if instance.in_recovery:
        document["xlog"] = {
            "received_location": instance.received_lsn,
            "replayed_location": instance.replayed_lsn,
            "replayed_timestamp": status.snapshot.replay_timestamp,
            "paused": status.snapshot.replay_paused,
        }
        state = replication_state(status)
        document |= {} if state is None else {"replication_state": state}
    else:
        document["xlog"] = {"location": instance.lsn}
    if status.snapshot.walsenders:
        document["replication"] = to_json(status.snapshot.walsenders)
    return document


def _timestamp(text: str) -> str:
    """Format a time as Python prints an aware datetime, with a space. Patroni's clients parse that form."""
    try:
        return str(datetime.fromisoformat(text))
    except ValueError:
        return text


def _last_contact(snapshot: NodeSnapshot) -> int:
    """Return the Unix time of the last quorum contact, or 0. With its Raft DCS, Patroni always reported now."""
    contact_s = CurrentStatus(snapshot, 0.0).contact_s
    return 0 if contact_s is None else int(snapshot.wall_time - contact_s)


def cluster_document(snapshot: NodeSnapshot, now_s: float) -> Document:
    """Return the body of `/cluster`: the members that run PostgreSQL, sorted by name."""
    status = CurrentStatus.at(snapshot, now_s)
    members = sorted(snapshot.state.members.values(), key=lambda member: member.name)
    gone = snapshot.observation.away  # Patroni omits offline members, and monitoring tools count the list
    shown = [_member(status, m) for m in members if m.role is not NodeRole.WITNESS and m.name not in gone]
    paused = {"pause": True} if snapshot.state.pause is not None else {}
    return {"members": shown, "scope": snapshot.cluster, **paused, **_scheduled_switchover(snapshot.state)}


def _scheduled(state: ClusterState, kind: OperationKind) -> Iterator[tuple[Operation, str]]:
    """Yield the scheduled operations with their times, earliest first."""
    later = (o for o in state.operations if o.phase is Phase.SCHEDULED and o.kind is kind)
    for operation in sorted(later, key=lambda operation: operation.due_unix_s or 0.0):
        yield operation, utc_datetime(operation.due_unix_s or 0.0).isoformat()


def _scheduled_switchover(state: ClusterState) -> Document:
    for operation, at in _scheduled(state, OperationKind.SWITCHOVER):
        shown = {"at": at, "from": state.primary, "to": operation.target}
        return {"scheduled_switchover": {key: value for key, value in shown.items() if value}}
    return {}


def _scheduled_restart(state: ClusterState, member: str) -> Document:
    for operation, at in _scheduled(state, OperationKind.RESTART):
        wish = operation.wish
        if wish is not None and member in (wish.members or state.members):
            version = wish.below_version and "{}.{}".format(*divmod(wish.below_version, 10000))
            role = "replica" if wish.role == "standby" else wish.role
            shown = {"schedule": at, "role": role, "restart_pending": wish.pending, "postgres_version": version}
            return {"scheduled_restart": {key: value for key, value in shown.items() if value}}
    return {}


def _member(status: CurrentStatus, member: Member) -> Document:
    leader = status.state.leader == member.name
    leads_as = "leader" if status.state.primary else "standby_leader"
    seen = status.report(member.name)
    heard = seen if seen is not None and seen.age_s <= status.policy.ttl_s else None
    document: Document = {
        "name": member.name,
        "role": leads_as if leader else status.synchronous_role(member.name) or "replica",
        "state": member_state(heard, leader=status.state.primary == member.name),
        "api_url": f"{member.api_url.rstrip('/')}/patroni",
    }
    address = parse_address(member.postgres)
    if address is not None:
        document["host"], document["port"] = address
    document["timeline"] = seen.report.timeline if seen is not None else 0  # check_patroni requires it
    if heard is not None and heard.report.pending:
        document["pending_restart"] = True
        document["pending_restart_reason"] = to_json(hidden_pending(heard.report.pending))
    if member.tags:
        document["tags"] = dict(member.tags)
    document |= _site(member) | _scheduled_restart(status.state, member.name)
    return document if leader else document | _lags(status, heard)


def _lags(status: CurrentStatus, heard: ReportSeen | None) -> Document:
    report = None if heard is None else heard.report
    flushed_lsn = status.flushed_lsn(report) if report else 0
    document: Document = {}
    for prefix, lsn in (
        ("receive_", flushed_lsn if report and report.received_lsn else 0),
        ("replay_", report.replayed_lsn if report else 0),
        ("", flushed_lsn),
    ):
        known, lag = lsn > 0, status.lag_bytes(lsn)
        document[f"{prefix}lsn"] = format_lsn(lsn) if known else UNKNOWN
        document[f"{prefix}lag"] = UNKNOWN if lag is None else lag
    return document


def history_document(state: ClusterState) -> list[list[object]]:
    """Return `[[ended timeline, LSN, reason, time, new primary], …]`. The first timeline has no entry."""
    parents = {timeline.number: timeline.parent for timeline in state.timelines}
    return [
        [parents.get(entry.timeline) or entry.timeline - 1, entry.lsn, entry.reason, entry.at, entry.primary]
        for entry in state.timeline_history
        if entry.lsn > 0
    ]
