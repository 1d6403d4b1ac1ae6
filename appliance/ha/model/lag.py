"""Judge a standby's lag by time: how old its data are, and how long it needs to catch up.

A standby that reports no measurement is judged by bytes.
"""

import math

from appliance.ha.model.reports import REPLAY_LIMIT_BYTES, Report

CATCH_UP_LIMIT_S = 5.0
"""The longest that a planned change of primary may expect to wait for its target to receive, or to replay, WAL."""
LAG_LIMIT_S = 10.0
"""A standby that is further behind is not healthy."""
KEEPS_UP_S = 2.0
"""A standby that is at most this far behind keeps up, however many bytes that is."""
PAUSED = "pg_wal_replay_resume(), because it is paused"
"""The `Lag.blocker` that is not a session."""
_SMALL_BYTES = 1 << 20
_ASSUMED_BYTES_PER_S = REPLAY_LIMIT_BYTES / CATCH_UP_LIMIT_S


def replay_left_s(report: Report) -> float:
    """Estimate how long a promotion would wait for the replay of received WAL; infinite if replay stands still."""
    lag, left_bytes = report.lag, report.replay_backlog_bytes
    # A nearly idle standby has no meaningful rate. Neither has one with a blocker, which a promotion removes.
    if lag is None or (left_bytes <= _SMALL_BYTES and (lag.blocker or lag.replay.waited_s <= KEEPS_UP_S)):
        return left_bytes / _ASSUMED_BYTES_PER_S
    return 0.0 if lag.replayed_all else _needed_s(left_bytes, lag.replay.bytes_per_s)


def receive_left_s(report: Report, behind_bytes: int) -> float:
    """Estimate how long the standby needs to receive this much WAL; infinite if it receives none, or if unknown."""
    return _needed_s(behind_bytes, report.lag.receive.bytes_per_s if report.lag is not None else 0)


def catch_up_bytes(bytes_per_s: int) -> float:
    """Return the largest backlog that a lossless rollback accepts. A low rate may only mean that little is written."""
    return max(REPLAY_LIMIT_BYTES, CATCH_UP_LIMIT_S * bytes_per_s)


def _needed_s(left_bytes: int, bytes_per_s: int) -> float:
    return left_bytes / bytes_per_s if bytes_per_s else math.inf if left_bytes else 0.0


def replays_slowly(report: Report, limit_s: float = CATCH_UP_LIMIT_S) -> bool:
    """Return whether more than `limit_s` of replay is left, and not only because of a momentary burst."""
    return replay_left_s(report) > limit_s and (report.lag is None or report.lag.replay.waited_s > KEEPS_UP_S)


def describe_replay(report: Report) -> str:
    """Describe the replay backlog, as a phrase whose subject is the member."""
    backlog, left_s = f"has {report.replay_backlog_bytes} bytes of WAL to replay", replay_left_s(report)
    if report.lag is None or not left_s:
        return backlog
    if report.lag.blocker:
        return f"{backlog}, and replay waits for {report.lag.blocker}"
    return f"{backlog}, {'and replay is not advancing' if math.isinf(left_s) else f'which takes about {left_s:.0f} s'}"
