"""The findings about WAL that is not received, not replayed or not archived in time."""

from collections.abc import Iterator

from appliance.ha.model.disk.storage import places
from appliance.ha.model.lag import KEEPS_UP_S, LAG_LIMIT_S, PAUSED, describe_replay, replays_slowly
from appliance.ha.model.observation import Lag
from appliance.ha.model.reports import NOT_ARCHIVED_BYTES, Report
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import Finding
from appliance.words import size, span

ARCHIVE_LAG_S = 60.0
_ARCHIVE_SHARE = 0.1
_QUERY_DELAY_S = 60.0
"""Twice the default max_standby_streaming_delay. A longer wait for a query also delays a failover noticeably."""


def receive_lag(present: CurrentStatus, name: str, report: Report) -> Finding | None:
    limit, flushed_lsn = present.policy.maximum_lag_on_failover_bytes, present.flushed_lsn(report)
    behind = present.primary_lsn - flushed_lsn if flushed_lsn else 0  # a starting server has no known position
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


def replay_lag(present: CurrentStatus, name: str, report: Report) -> Iterator[Finding]:
    lag = report.lag
    hint = "check the standby for long-running queries, paused replay (pg_wal_replay_resume) or a slow disk"
    if lag is None:
        late = replays_slowly(report) and not present.state.members[name].tags.get("apply_delay")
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


def archive_lag(present: CurrentStatus) -> Iterator[Finding]:
    """Report an archiver that works, but more slowly than WAL is written."""
    seen = present.heard().get(present.state.primary or "")
    if seen is None or (backlog := seen.report.unarchived) is None or seen.report.archived is None:
        return
    report, left_bytes = seen.report, seen.report.lsn - seen.report.archived.lsn
    large = any(p.total_bytes and left_bytes > _ARCHIVE_SHARE * p.total_bytes for _, p in places(report.storage)[-1:])
    failing = any(alert.code == "archive.failing" for alert in report.alerts)
    if backlog.waited_s > (LAG_LIMIT_S if large else ARCHIVE_LAG_S) and not failing:
        message = (
            f"{report.node}: the WAL archive is {span(backlog.waited_s)} ({size(left_bytes)}) behind,"
            f" and receives {size(backlog.bytes_per_s)}/s"
        )
        hint = "speed up the archive or write less; this WAL stays on the members' disks, and cannot be restored yet"
        yield Finding("archive.lagging", "degraded", report.node, message, hint)
