"""Derive the cluster's health status and its findings, each with a reason code, a message and a hint.

A pure function of the status snapshot. The most severe finding determines the health status.
"""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Literal

from appliance.cluster import old_texts
from appliance.cluster.causes import CertificateFault
from appliance.cluster.defects import Defect
from appliance.cluster.redaction import hidden_message
from appliance.cluster.refusal import Refusal
from appliance.cluster.values import Member, NodeRole
from appliance.frozen import replace
from appliance.ha.admission.restart import usable_hint
from appliance.ha.election import clock_drift
from appliance.ha.election.fitness import faults
from appliance.ha.model.activity import Work, progresses
from appliance.ha.model.disk import slow_disk, storage
from appliance.ha.model.lag import KEEPS_UP_S, LAG_LIMIT_S, PAUSED, describe_replay, replays_slowly
from appliance.ha.model.load import CONNECTION_CODES, UNCHECKED_CODE, Load
from appliance.ha.model.observation import Lag
from appliance.ha.model.reports import NOT_ARCHIVED_BYTES, Report, ServerCertificateSeen
from appliance.status import commits, durability
from appliance.status.current import CurrentStatus
from appliance.status.features import FeatureCalls
from appliance.status.following import following_findings
from appliance.status.protections import protection_findings
from appliance.status.snapshot import SEVERITIES, Finding
from appliance.words import size, span

_LET_IT_FINISH = "wait for it to finish; killing or restarting PostgreSQL would only take longer"
_BACK = "the other nodes do not recognize {0} as a member; to add it again, run `appliance members add {0}` on a member"

_APPLICATION_ALERTS = frozenset({UNCHECKED_CODE, "subscription.restored"})

ARCHIVE_LAG_S = 60.0
_ARCHIVE_SHARE = 0.1
_QUERY_DELAY_S = 60.0
"""Twice the default max_standby_streaming_delay. A longer wait for a query also delays a failover noticeably."""
_TLS_HOW_TO = "docs/how-to/certificates.md"

Verdict = Literal["healthy", "degraded", "critical", "stale"]


def verdict(found: tuple[Finding, ...]) -> Verdict:
    """Return the health status. `stale` wins, because a node without a quorum may have outdated findings."""
    severities = {finding.severity for finding in found}
    if "stale" in severities:
        return "stale"
    if "critical" in severities:
        return "critical"
    return "degraded" if found else "healthy"


def findings(status: CurrentStatus, features: FeatureCalls | None = None) -> tuple[Finding, ...]:
    """Return all findings except the `degraded` ones about members in maintenance, the most severe first."""
    in_maintenance = {member.name for member in status.state.members.values() if member.maintenance is not None}
    usable = partial(usable_hint, status.state, status.heard())
    current = (
        replace(
            found,
            message=hidden_message(found.message),
            hint=usable(hidden_message(found.hint)),
        )
        for found in _all(status, features or FeatureCalls())
        if found.severity != "degraded" or found.member not in in_maintenance
    )
    # A removal is the reason for the lost quorum, so it stays above that.
    return tuple(sorted(current, key=lambda found: (found.code != "node.removed", SEVERITIES.index(found.severity))))


def _all(status: CurrentStatus, features: FeatureCalls) -> Iterator[Finding]:
    instead = features.primary_findings(status)
    for source in (
        _removal,
        _contact,
        _primary if instead is None else lambda _: iter(instead),
        _standbys,
        following_findings,
        _storage,
        archive_lag,
        _raft,
        _certificates,
        server_certificate_findings,
        _watchdogs,
        _clocks,
        _rejected_tags,
        _latent_faults,
        _alerts,
        health_findings,
        protection_findings,
    ):
        try:
            yield from source(status)
        except Exception as error:  # noqa: BLE001  the other findings are needed most when something is wrong
            message = f"the findings are incomplete: {Defect(source.__name__, error)}"
            yield Finding("node.rule_failed", "degraded", "", message, "report this as a bug")
    yield from features.collect("findings", status)
    yield from features.failures(status.me)


def _removal(status: CurrentStatus) -> Iterator[Finding]:
    """Report a removal that is missing from this node's log, for example because the node was offline."""
    if by := status.snapshot.raft.removed_by:
        message = f"{status.me} was removed from the cluster, according to {', '.join(by)}"
        hint = (
            f"to rejoin, run `appliance members add {status.me}` on a member and `appliance join --token TOKEN` here;"
            " otherwise stop this node permanently and delete its data"
        )
        yield Finding("node.removed", "critical", status.me, message, hint)


def _contact(status: CurrentStatus) -> Iterator[Finding]:
    if status.age_s > status.policy.ttl_s:
        message = f"the control loop of {status.me} has not completed an iteration for {status.age_s:.1f} s"
        yield Finding(
            "node.stuck",
            "stale",
            status.me,
            message,
            "check the node's log; restarting the node process leaves PostgreSQL running",
        )
    if status.in_contact():
        return
    contact_s, peers = status.contact_s, status.snapshot.raft.peers
    since = "since this node started" if contact_s is None else f"for {contact_s:.1f} s"
    away = ", ".join(sorted(name for name, up in peers.items() if not up)) or "none"
    message = f"{status.me} has had no contact with a quorum {since}; peers not connected: {away}"
    if running := commits.without_quorum(status):
        message = f"{message}; {running}"
    why = "; ".join(reason for _, reason in sorted(status.snapshot.raft.away.items()))
    hint = "this is the last known state; start the missing nodes or repair the network"
    hint = f"{hint}: {why}" if why else hint
    if old_texts.peer_refusal(why) == "removed":
        hint = _BACK.format(status.me)
    yield Finding("quorum.none", "stale", "", message, hint)


def _primary(status: CurrentStatus) -> Iterator[Finding]:
    state, appointment, name = status.state, status.state.appointment, status.state.primary
    if not state.initialised:
        running = state.bootstrap
        message = (
            "the cluster is not initialized yet" if running is None else f"{running.node} is initializing the cluster"
        )
        option = f" --standby-of {state.site.peer}" if state.site is not None else ""
        hint = f"run `appliance bootstrap{option}`" if running is None else "wait for the bootstrap to finish"
        yield Finding("cluster.not_initialised", "critical", "", message, hint)
        if state.failed_bootstrap is not None:
            failed = state.failed_bootstrap
            hint = "no data was kept; fix the cause, then run `appliance bootstrap` again"
            message = f"the last bootstrap failed on {failed.node}: {failed.reason}"
            yield Finding("bootstrap.failed", "critical", failed.node, message, hint)
    elif name is None or appointment is None:
        why = (
            f"primary election {state.election.number} is in progress: {state.election.reason}"
            if state.election
            else "no primary election is in progress"
        )
        message = f"no primary (lease: {state.lease}); {why}"
        hint = "run `appliance explain` to see what prevents a failover"
        if last := commits.unfenced_primary(status):
            message = f"{message}; {last} is unreachable from here and may still accept writes without a quorum"
            hint = f"run `appliance status` on {last} to see whether it does; {hint}"
        yield Finding("cluster.no_primary", "critical", "", message, hint)
    elif not appointment.opened:
        message = f"{name} was elected primary for epoch {appointment.epoch} but does not accept writes yet"
        yield Finding(
            "primary.opening",
            "critical",
            name,
            message,
            f"this is usually brief; if it persists, check the activity of {name} in `appliance status`",
        )
    else:
        yield from _open_primary(status, name)
        yield from _no_sync_standby(status, name)
        yield from _durability(status, name)


def _open_primary(status: CurrentStatus, name: str) -> Iterator[Finding]:
    seen = status.report(name)
    limit_s = status.policy.failure_timeout_s
    if seen is None or seen.age_s > limit_s:
        since = "has not reported its status" if seen is None else f"has not reported for {seen.age_s:.1f} s"
        yield Finding("primary.silent", "critical", name, f"primary {name} {since}", _why_silent(status, name))
    elif _runs_unmanaged(seen.report):
        message = f"PostgreSQL on primary {name} is not managed by the appliance, so its health checks fail"
        yield Finding("primary.not_writable", "critical", name, message, seen.report.doing)
    elif work := _long_work(seen.report):
        message = f"primary {name} does not accept writes: PostgreSQL is {work}"
        yield Finding("primary.not_writable", "critical", name, message, _LET_IT_FINISH)
    elif seen.report.gate:
        yield _gated(status, name, seen.report)
    elif name == status.me:
        yield from _own_primary(status)
    elif not seen.report.running or seen.report.in_recovery is not False:
        message = f"primary {name} does not accept writes: PostgreSQL is {seen.report.status}"
        yield Finding("primary.not_writable", "critical", name, message, seen.report.doing or "check the node's log")


def _long_work(report: Report) -> str:
    """Describe a recovery or a shutdown that progresses; empty if there is none."""
    activity = report.activity
    if activity is None or activity.work not in {Work.RECOVERY, Work.SHUTDOWN} or not progresses(activity):
        return ""
    if activity.stalled_s >= activity.seconds or storage.is_full(report.storage):  # waiting would not help
        return ""
    left = "" if activity.left_s is None else f", about {span(activity.left_s)} left"
    work = "recovering" if activity.work is Work.RECOVERY else "shutting down"
    return f"{work} (for {span(activity.seconds)}, last progress {span(activity.stalled_s)} ago{left})"


def _runs_unmanaged(report: Report) -> bool:
    """Return whether a server is running that the node did not start. The member's alert has the details."""
    return any(alert.code in {"member.unmanaged", "member.foreign_server"} for alert in report.alerts)


def _no_sync_standby(status: CurrentStatus, name: str) -> Iterator[Finding]:
    """Report a primary without a synchronous standby.

    In strict mode, reads continue and commits hang without an error. Otherwise commits are asynchronous.
    """
    wanted = status.state.sync_now.wanted
    others = [m for m in status.state.members.values() if m.name != name and m.role is not NodeRole.WITNESS]
    if wanted.k == 0 and not wanted.blocked and not wanted.asynchronous and others:
        message = f"primary {name} has no synchronous standby: if it fails now, unreplicated commits are lost"
        hint = (
            "a standby becomes synchronous once it has caught up; check that one is streaming and is not"
            " tagged nosync or nofailover"
        )
        yield Finding("sync.alone", "degraded", name, message, hint)
    if commits.lack_standby(status):
        message = f"commits on {name} are blocked, because there is no synchronous standby"
        hint = (
            "restore a standby, or run `appliance config set synchronous_mode_strict=false` to allow"
            " unreplicated commits"
        ) + "; a cancel or a termination does not release them" * durability.has_commit_wait(status)
        yield Finding("sync.blocked", "critical", name, message, hint)
    elif commits.unconfirmed(status):
        standbys = ", ".join(sorted(wanted.members)) or "its standbys"
        message = f"commits on {name} are blocked: it does not get the confirmations that it needs from {standbys}"
        hint = f"see pg_stat_replication on {name}; check the network, and the disks and WAL replay of the standbys"
        yield Finding("sync.blocked", "critical", name, message, hint)


def _durability(status: CurrentStatus, name: str) -> Iterator[Finding]:
    seen, found = status.heard().get(name), durability.reported(status)
    if seen is None or not status.state.sync_now.wanted.k:
        return
    if found is not None and found.problem:
        hint = f"find the setting in pg_settings on {name} and remove it; the appliance could not override it"
        yield Finding("sync.overridden", "critical", name, f"{name} runs with {found.problem}", hint)
    elif not durability.verified(status):
        message = f"{name} has not verified yet that its commits wait for a synchronous standby"
        yield Finding("sync.unverified", "degraded", name, message, f"if this persists, check the log of {name}")


def _alerts(status: CurrentStatus) -> Iterator[Finding]:
    for name, seen in sorted(status.heard().items()):
        for alert in seen.report.alerts:
            severity: Literal["critical", "degraded"] = "critical" if alert.critical else "degraded"
            message = f"{name}: {alert.message}"
            finding = Finding(alert.code, severity, name, message, alert.hint, alert.code in _APPLICATION_ALERTS)
            yield _with_holders(finding, seen.report.load) if alert.code in CONNECTION_CODES else finding


def _with_holders(finding: Finding, load: Load | None) -> Finding:
    if load is None or not load.holders:
        return replace(finding, application=True)
    message = f"{finding.message}; {load.holders}"
    hint = f"`appliance activity` shows who holds them; {finding.hint}"
    return replace(finding, message=message, hint=hint, application=True)


def health_findings(status: CurrentStatus) -> Iterator[Finding]:
    """Report the results of the members' health checks that do not travel as alerts."""
    for name, seen in sorted(status.heard().items()):
        severity: Literal["critical", "degraded"] = "critical" if name == status.state.primary else "degraded"
        for fault in faults(seen):
            if all(alert.code != fault.code for alert in seen.report.alerts):
                shown = severity if fault.critical else "degraded"
                yield Finding(fault.code, shown, name, f"{name}: {fault.message}", fault.hint)
        found = seen.report.storage
        if found is None or found.other is None or storage.level(found, status.policy) == storage.NO_ROOM:
            continue
        place, hint = found.other, f"free space or inodes there on {name}, enlarge the disk, or raise the quota"
        if place.exhausted:
            yield Finding("storage.full", severity, name, f"{name}: cannot write in {place.path}: {place.error}", hint)
        elif storage.is_filling(place):
            yield Finding("storage.filling", "degraded", name, f"{name}: {storage.free_room(place.path, place)}", hint)


def _own_primary(status: CurrentStatus) -> Iterator[Finding]:
    """Check the local primary by the same test as `/primary`, so that the two always agree."""
    if not status.writable:
        left_s, report = status.lease_left_s, status.snapshot.report
        lease = "no lease" if left_s is None else f"{left_s:.1f} s left on the lease"
        message = f"{status.me} does not accept writes: PostgreSQL is {report.status}, {lease}"
        yield Finding("primary.not_writable", "critical", status.me, message, report.doing or "check the node's log")


def _gated(status: CurrentStatus, name: str, report: Report) -> Finding:
    hint = (
        "check why the synchronous standbys are not streaming; clients are blocked so that they cannot"
        " read commits that a failover could lose"
    )
    if report.health is not None and report.health.holds_gate:
        hint = "this takes a minute at most; `appliance switchover --dry-run` shows what the standbys lack"
    if status.state.access.unchecked_epoch:
        hint = "this is usually brief; otherwise the finding `roles.unchecked` names the role"
    if report.holds_clients:
        hint = "see `appliance operations list` and `appliance citus status`"
    return Finding("primary.gated", "critical", name, f"{name} {report.gate}", hint)


def _standbys(status: CurrentStatus) -> Iterator[Finding]:
    for name, member in sorted(status.state.members.items()):
        if name != status.state.primary and status.state.initialised:
            yield from _standby(status, member)


def _standby(status: CurrentStatus, member: Member) -> Iterator[Finding]:
    name, seen = member.name, status.report(member.name)
    if seen is None or seen.age_s > status.policy.failure_timeout_s:
        since = "has not reported to the Raft leader" if seen is None else f"has not reported for {seen.age_s:.1f} s"
        yield Finding("member.silent", "degraded", name, f"{name} {since}", _why_silent(status, name))
    elif member.role is not NodeRole.WITNESS and not _is_stopped_on_purpose(status, name):
        yield from _postgres(status, name, seen.report)


def _is_stopped_on_purpose(status: CurrentStatus, name: str) -> bool:
    upgrade = status.state.upgrade
    return upgrade is not None and (upgrade.stage.frozen or name == upgrade.kept)


def _storage(status: CurrentStatus) -> Iterator[Finding]:
    """Check the storage of every member that has reported recently. Only the primary's faults are critical."""
    for name, seen in sorted(status.heard().items()):
        yield from _unwatched(name, seen.report)
        yield from _stalled(status, name, seen.report)
        yield from _disk_space(status, name, seen.report)


def _unwatched(name: str, report: Report) -> Iterator[Finding]:
    if report.storage is not None and report.storage.unwatched:
        message = f"the disks and the postmaster of {name} are not being monitored: {report.storage.unwatched}"
        yield Finding(
            "storage.unwatched", "degraded", name, message, f"check the load, free memory and process limit on {name}"
        )


def _delays_failover(status: CurrentStatus, name: str, report: Report) -> bool:
    """Return whether a slow disk matters. To replace a lost standby, a primary needs its state and its journal."""
    is_standby = name != status.state.primary
    return is_standby or slow_disk.has_slow_journal(report.storage) or not slow_disk.can_pledge(report.storage)


def _stalled(status: CurrentStatus, name: str, report: Report) -> Iterator[Finding]:
    limit_s = storage.hung_after_s(status.policy)
    why = storage.why_stalled(report.storage, status.policy.failure_timeout_s)
    if why is None:
        if busy := storage.why_stalled(storage.with_queueing(report.storage), limit_s):
            hint = f"commits may be slow; lower vm.dirty_bytes on {name}, write less, or use a faster disk"
            yield Finding("storage.saturated", "degraded", name, f"{name}: {busy}, but the disk completes others", hint)
        elif (slow := slow_disk.why_slow(report.storage)) and _delays_failover(status, name, report):
            hint = f"check the storage on {name}; lower vm.dirty_bytes there, or use a faster disk"
            yield Finding("storage.saturated", "degraded", name, f"{name}: {slow}, which can delay a failover", hint)
        return
    over = storage.stalled_s(report.storage) > limit_s
    primary = name == status.state.primary
    code, hint = "storage.stalled", f"check the kernel log and the storage on {name}"
    if storage.disk_stalled_s(report.storage) <= status.policy.failure_timeout_s:
        code, hint = "postmaster.stalled", f"check the load on {name}, and whether its postmaster is suspended"
        if report.storage is not None and report.storage.door_stalled_s <= status.policy.failure_timeout_s:
            code = "logins.failing"
            hint = f"check `appliance logs --postgres --member {name}`, and that logind.conf has RemoveIPC=no"
    if primary:
        alone = name == status.me and not status.snapshot.observation.successors
        then = (
            "a failover would be due, but no other member can take over"
            if alone
            else "the primary releases its lease if another member can take over"
        )
        hint = f"{hint}; after {limit_s:g} s {then}"
    yield Finding(code, "critical" if primary and over else "degraded", name, f"{name}: {why}", hint)


def _disk_space(status: CurrentStatus, name: str, report: Report) -> Iterator[Finding]:
    hung = storage.stalled_s(report.storage) > storage.hung_after_s(status.policy)
    level = storage.ROOM if hung else storage.level(report.storage, status.policy)
    primary = name == status.state.primary
    message = f"{name}: {storage.least_room(report.storage)}"
    slots = "".join(f"; slot {slot} retains {kept >> 20} MiB of WAL" for slot, kept in sorted(report.slot_wal.items()))
    if level == storage.NO_ROOM or (report.refuses_writes and not hung):
        other = ", or switch over to a member with more free space" if primary else ""
        hint = f"free disk space on {name}{other}{slots}; writes resume automatically once there is enough space"
        yield Finding("storage.full", "critical" if primary else "degraded", name, message, hint)
    elif not hung and any(storage.is_filling(place) for _, place in storage.places(report.storage)):
        yield Finding(
            "storage.filling", "degraded", name, message, f"free disk space on {name}, or enlarge the disk{slots}"
        )


def _why_silent(status: CurrentStatus, name: str) -> str:
    absence = status.snapshot.raft.away.get(name)
    heard = f"; as seen from {status.me}: {absence}" if absence else ""
    return f"check that the node process on {name} is running and reachable, or replace a lost host{heard}"


def _postgres(status: CurrentStatus, name: str, report: Report) -> Iterator[Finding]:
    doing = report.progress or report.doing or "check the node's log"
    if _runs_unmanaged(report):
        return
    if not report.running:
        yield Finding("member.down", "degraded", name, f"PostgreSQL on {name} is {report.status}", doing)
    elif report.in_recovery is False:
        message = f"{name} is running as a primary but is not the elected primary"
        yield Finding(
            "member.not_fenced",
            "degraded",
            name,
            message,
            "it will be stopped before its lease expires; check the node's log",
        )
    elif status.state.members[name].nostream and not status.policy.restore_command:
        hint = "set postgresql.recovery_conf.restore_command or remove the tag; until then the standby keeps streaming"
        yield Finding(
            "member.no_archive", "degraded", name, f"{name} is tagged nostream, but no WAL archive is configured", hint
        )
    elif work := _long_work(report):
        yield Finding("member.not_streaming", "degraded", name, f"PostgreSQL on {name} is {work}", _LET_IT_FINISH)
    elif status.state.leader not in {None, name} and not (report.streaming or report.restoring):
        upstream = "the primary" if status.state.primary else "the standby leader"
        yield Finding("member.not_streaming", "degraded", name, f"{name} is not streaming from {upstream}", doing)
    elif lagging := receive_lag(status, name, report):
        yield lagging
    elif report.unfit and report.unfit != report.trouble and not report.restoring:
        message = f"{name} is not a reliable standby: {report.unfit}"
        yield Finding("member.unfit", "degraded", name, message, f"correct that on {name}")
    else:
        yield from replay_lag(status, name, report)


def receive_lag(status: CurrentStatus, name: str, report: Report) -> Finding | None:
    limit, flushed_lsn = status.policy.maximum_lag_on_failover_bytes, status.flushed_lsn(report)
    behind = status.primary_lsn - flushed_lsn if flushed_lsn else 0  # a starting server has no known position
    lag_s = report.lag.receive_s if report.lag is not None else None
    hint = f"check the network and the disk of {name}; a switchover to it is refused if it cannot catch up in time"
    if report.restoring:  # an idle primary archives its last segment late
        if behind <= limit + NOT_ARCHIVED_BYTES or (lag_s is not None and lag_s <= ARCHIVE_LAG_S):
            return None
        message = f"{name} is restoring from the archive and is {behind} bytes behind the primary"
        hint = f"check `appliance logs --postgres` for the primary's archive_command, and the restore_command of {name}"
    elif behind > limit and (lag_s is None or lag_s > KEEPS_UP_S):
        age = "" if lag_s is None else f" ({span(lag_s)})"
        message = f"replication lag of {name} is {behind} bytes{age}, above maximum_lag_on_failover ({limit})"
    elif lag_s is not None and lag_s > LAG_LIMIT_S:
        message = f"{name} has not received WAL that was written {span(lag_s)} ago"
    else:
        return None
    return Finding("member.lagging", "degraded", name, message, hint)


def replay_lag(status: CurrentStatus, name: str, report: Report) -> Iterator[Finding]:
    lag = report.lag
    hint = "check the standby for long-running queries, paused replay (pg_wal_replay_resume) or a slow disk"
    if lag is None:
        late = replays_slowly(report) and not status.state.members[name].tags.get("apply_delay")
        message = (
            f"{name} has {report.replay_backlog_bytes >> 20} MiB of WAL to replay, which would delay its promotion"
        )
    else:
        late = not lag.delaying and lag.replay.waited_s > lag.delay_s + LAG_LIMIT_S
        message = f"{name} {describe_replay(report)}; its data are {span(lag.replay_s or lag.replay.waited_s)} old"
    if late:
        yield Finding("member.replay_lag", "degraded", name, message, hint, application=_waits_for_query(lag))


def _waits_for_query(lag: Lag | None) -> bool:
    """Return whether replay gives a query on the standby the time that PostgreSQL normally allows it."""
    if lag is None or lag.blocker in {"", PAUSED}:
        return False
    return lag.replay.waited_s <= lag.delay_s + _QUERY_DELAY_S


def archive_lag(status: CurrentStatus) -> Iterator[Finding]:
    """Report an archiver that works, but more slowly than WAL is written."""
    report = commits.heard_primary(status)
    if report is None or (backlog := report.unarchived) is None or report.archived is None:
        return
    left_bytes = report.lsn - report.archived.lsn
    large = any(
        p.total_bytes and left_bytes > _ARCHIVE_SHARE * p.total_bytes for _, p in storage.places(report.storage)[-1:]
    )
    failing = any(alert.code == "archive.failing" for alert in report.alerts)
    if backlog.waited_s > (LAG_LIMIT_S if large else ARCHIVE_LAG_S) and not failing:
        message = (
            f"{report.node}: the WAL archive is {span(backlog.waited_s)} ({size(left_bytes)}) behind,"
            f" and receives {size(backlog.bytes_per_s)}/s"
        )
        hint = "speed up the archive or write less; this WAL stays on the members' disks, and cannot be restored yet"
        yield Finding("archive.lagging", "degraded", report.node, message, hint)


def _raft(status: CurrentStatus) -> Iterator[Finding]:
    raft = status.snapshot.raft
    for name, why in sorted(raft.refusals.items()):
        if name in raft.removed_by:
            continue  # already reported as `node.removed`
        yield Finding(
            "raft.refused",
            "degraded",
            name,
            f"the Raft connection with {name} was refused: {why}",
            _remedy(status.me, why),
        )
    voters = {name for name, replica in raft.members.items() if replica.role == "voter"}
    in_maintenance = {member.name for member in status.state.members.values() if member.maintenance is not None}
    away = {name for name in voters if name != status.me and not raft.peers.get(name)}
    connected = len(voters) - len(away)
    if away - in_maintenance and connected == len(voters) // 2 + 1:
        missing = ", ".join(sorted(away))
        survivable = any(commits.continue_without_quorum(status, frozenset({name})) for name in voters - away)
        effect = "may stop writes" if survivable else "stops writes"
        message = (
            f"only {connected} of {len(voters)} Raft voters are connected, so one more failure loses the"
            f" quorum and {effect}; missing: {missing}"
        )
        yield Finding("quorum.no_margin", "degraded", "", message, "start the missing nodes")
    for name, member in sorted(status.state.members.items()):
        if member.leaving:
            yield _leaving(status, name)
    for name in sorted(status.state.removed & set(raft.members)):
        message = f"{name} was removed from the cluster but is still a Raft peer ({raft.members[name].role})"
        hint = "the Raft leader removes it as soon as a majority of the other voters is running"
        yield Finding("member.leaving", "degraded", name, message, hint)


def _leaving(status: CurrentStatus, name: str) -> Finding:
    """Report a member whose removal is deferred because commits depended on it (R13)."""
    message, hint = (
        f"{name} is being removed but is still a synchronous standby",
        "the removal completes when commits no longer wait for it",
    )
    if status.state.primary == name:
        message = f"{name} became primary before its removal completed"
        hint = "run `appliance switchover` to complete the removal"
    return Finding("member.leaving", "degraded", name, message, hint)


def _remedy(me: str, why: str) -> str:
    cause = old_texts.peer_refusal(why)
    if cause == "key":
        return "run `appliance members add NAME` on a member, and the command that it prints on the new host"
    if cause == "certificate":
        return (
            "run `appliance certs show` on both nodes: each needs a correct clock and a certificate from a CA"
            " that the other trusts"
        )
    return _BACK.format(me) if cause == "removed" else "correct that node's node.yml"


def _certificates(status: CurrentStatus) -> Iterator[Finding]:
    for name, seen in sorted(status.reports().items()):
        found = seen.report.certificate
        if found is None or not found.problem:
            continue
        hint = _certificate_remedy(name, found.fault)
        if found.usable:
            message = f"the certificate of {name} must be fixed or renewed: {found.problem}"
            yield Finding("certificate.due", "degraded", name, message, hint)
        else:
            message = f"the other members reject the certificate of {name}: {found.problem}"
            yield Finding("certificate.unusable", "critical", name, message, hint)


def server_certificate_findings(status: CurrentStatus) -> Iterator[Finding]:
    """Check the certificates that clients see in place of the nodes' own."""
    reported = _server_certificates(status)
    serving = [name for name, seen in reported.items() if seen and seen.expires_at and _has_postgres(status, name)]
    for name, seen in reported.items():
        if seen is not None and seen.problem:
            hint = "install a valid certificate and key; the node loads them within seconds"
            yield Finding("certificate.server", "degraded", name, f"{name}: {seen.problem}", hint)
        elif seen is None and serving and _has_postgres(status, name):
            message = f"{name} has no tls.server_ca, so it cannot verify the certificate of {', '.join(serving)}"
            hint = "set tls.server_ca as on the other members, and restart its node process"
            yield Finding("certificate.server", "degraded", name, message, hint)


def server_certificate_notices(status: CurrentStatus) -> Iterator[Finding]:
    for name, seen in _server_certificates(status).items():
        if seen is not None and seen.notice:
            message = f"the server certificate of {name}: {seen.notice}"
            yield Finding("certificate.server_pending", "advice", name, message, f"see {_TLS_HOW_TO}")


def _server_certificates(status: CurrentStatus) -> Mapping[str, ServerCertificateSeen | None]:
    return {name: seen.report.server_certificate for name, seen in sorted(status.reports().items())}


def _has_postgres(status: CurrentStatus, name: str) -> bool:
    return status.state.members[name].role is not NodeRole.WITNESS


def _watchdogs(status: CurrentStatus) -> Iterator[Finding]:
    """Report unusable watchdogs. That is critical on a primary that requires one, because fencing relies on it."""
    for name, seen in sorted(status.reports().items()):
        found = seen.report.watchdog
        if found is None or not found.problem:
            continue
        primary = status.state.primary == name
        without = f"the watchdog of {name} is not usable: {found.problem}"
        effect = (
            "the member cannot be promoted"
            if found.required and not primary
            else "the host will not be reset if the guard hangs"
        )
        severity: Literal["critical", "degraded"] = "critical" if found.required and primary else "degraded"
        hint = (
            f"load a watchdog driver or make {found.device} writable for the node's user on {name}, or set"
            " `watchdog: off` in its node.yml"
        )
        yield Finding("watchdog.unusable", severity, name, f"{without}; {effect}", hint)


def _clocks(status: CurrentStatus) -> Iterator[Finding]:
    """Report clock problems as measured by the Raft leader. R3 in docs/safety.md says what depends on clocks."""
    for name, seen in sorted(status.heard().items()):
        if (clock := seen.clock) is None:
            continue
        if clock_drift.wild(clock, status.policy):
            limit = status.policy.clock_drift
            message = f"{name}: {clock_drift.in_words(clock)} compared with the cluster; clock_drift allows {limit:.1%}"
            alone = name == status.state.primary and status.policy.synchronous_mode == "off"
            hint = f"check the clock source on {name} (dmesg, the hypervisor), and whether the host was suspended"
            hint = f"{hint}; its lease may expire too late or too early" if alone else hint
            yield Finding("clock.drift", "critical" if alone else "degraded", name, message, hint)
        if abs(clock.wall_ahead_s) > clock_drift.WALL_LIMIT_S:
            how = "ahead of" if clock.wall_ahead_s > 0 else "behind"
            message = f"the wall clock of {name} is {abs(clock.wall_ahead_s):.0f} s {how} the rest of the cluster"
            yield Finding(
                "clock.wall",
                "degraded",
                name,
                message,
                f"set the clock on {name} and check that its NTP client is running",
            )


def _rejected_tags(status: CurrentStatus) -> Iterator[Finding]:
    for name, seen in sorted(status.reports().items()):
        if seen.report.objection:
            code, problem = Refusal.parse(seen.report.objection)
            hint = f"correct the tags in the node.yml of {name} and restart its node process"
            hint = f"{hint}; or add the zone to `zones`" if code == "member.zone" else hint
            yield Finding(code, "degraded", name, f"{problem}; the member keeps its previous tags", hint)


def _latent_faults(status: CurrentStatus) -> Iterator[Finding]:
    """Report latent faults of a running PostgreSQL, and routing failures."""
    for name, seen in sorted(status.reports().items()):
        if seen.report.trouble:
            message = f"PostgreSQL on {name}: {seen.report.trouble}"
            hint = f"fix this on {name}; `appliance logs --postgres --member {name}` has the details"
            yield Finding("postgresql.trouble", "degraded", name, message, hint)
        if seen.report.routing_problem:
            hint = f"clients cannot connect through this route; check `vip` and `pgbouncer` in the node.yml of {name}"
            yield Finding("routing.failed", "degraded", name, f"{name} {seen.report.routing_problem}", hint)


def _certificate_remedy(name: str, fault: CertificateFault | None) -> str:
    if fault is CertificateFault.CLOCK:
        return f"set the clock on {name}"
    if fault is CertificateFault.FILE:
        return f"fix the file on {name}, then run `appliance node --check` there to find any other problems"
    return (
        f"run `appliance certs renew` on {name}, or `appliance certs issue {name} --replace --dir DIR --host HOST`"
        " on the host that has the CA key"
    )
