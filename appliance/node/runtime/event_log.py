"""The catalogue of log events, and the only way to emit them. Log changes, not loop iterations."""

import json
import sys
from collections import deque
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Literal

from appliance.cluster.redaction import hidden_message
from appliance.node.runtime.clock import wall_time
from appliance.node.runtime.log_writer import LogWriter
from appliance.status.snapshot import LogLine
from appliance.words import escaped

CATALOGUE = frozenset(
    {
        "action.done",
        "action.failed",
        "archive.dropped",
        "archive.filled",
        "audit",
        "backup.error",
        "feature.failed",
        "callback.ended",
        "certificate.loaded",
        "certificate.problem",
        "certificate.renewed",
        "citus.created",
        "citus.failed",
        "citus.hold_ended",
        "citus.hold_started",
        "citus.hold_unwatched",
        "citus.recovered",
        "citus.point",
        "joint.refused",
        "citus.row_added",
        "citus.row_moved",
        "citus.row_removed",
        "citus.terminated",
        "cluster.event",
        "coordinator.proposed",
        "coordinator.waits",
        "decision.changed",
        "declared.changed",
        "declared.failed",
        "guard.killed",
        "guard.lost",
        "handover.ended",
        "handover.refused",
        "job.ended",
        "lease.gained",
        "lease.vouched",
        "link.down",
        "link.refused",
        "link.up",
        "log.lost",
        "loop.failed",
        "metrics.failed",
        "node.began",
        "node.not_reloaded",
        "node.reloaded",
        "node.stopped",
        "peer.refused",
        "pgbouncer.paused",
        "postgres.crashed",
        "postgres.exited",
        "postgres.killed",
        "prewarm.failed",
        "sessions.drained",
        "sessions.terminated",
        "prewarm.loaded",
        "primary.fenced",
        "proposal.refused",
        "proposal.unknown",
        "raft.failed",
        "raft.leader_changed",
        "raft.members_changed",
        "raft.removed",
        "raft.unencrypted",
        "roles.withdrawn",
        "routing.failed",
        "rule.failed",
        "settings.kept",
        "settings.taken_back",
        "slot.consumer_ahead",
        "slots.error",
        "thread.failed",
        "upgrade.step_ended",
        "vip.changed",
        "webhook.failed",
    }
)

KEPT = 2000
"""Number of recent lines that a node keeps in memory for the API."""
_LONGEST = 2000
TOLD_BYTES = 512 << 10

Level = Literal["debug", "info", "warning", "error"]
_LEVELS = {"debug": 0, "info": 1, "warning": 2, "error": 3}


class EventLog:
    """Emits catalogued events, tagged with the node name, without ever blocking.

    Output goes to stdout: JSON lines for the systemd journal, or readable lines on a terminal.
    """

    def __init__(self, node: str, level: Level, form: Literal["json", "pretty", "auto"]) -> None:
        self._pretty = form == "pretty" or (form == "auto" and sys.stdout.isatty())
        self._node, self._level = node, level
        self._kept: deque[LogLine] = deque(maxlen=KEPT)
        sys.stdout.flush()
        self._writer = LogWriter(sys.stdout.fileno(), self._say_lost)

    def emit(self, event: str, level: Level = "info", **fields: object) -> None:
        assert event in CATALOGUE, event
        fields = {name: hidden_message(value) if isinstance(value, str) else value for name, value in fields.items()}
        if _LEVELS[level] >= _LEVELS[self._level]:
            texts = {name: _plain(value) for name, value in fields.items()}
            self._kept.append(LogLine(self._node, wall_time(), level, event, texts))
            self._writer.put(self._line(event, level, fields))

    def audit(self, level: Level, fields: Mapping[str, object]) -> None:
        """Write an audit record whatever the configured level. `recent` omits it, as any token may read that."""
        self._writer.put(self._line("audit", level, fields))

    def recent(self, after: str) -> tuple[LogLine, ...]:
        """Return the newest lines after `after`, limited to TOLD_BYTES so that the response delays no other message."""
        found, bytes_left = list[LogLine](), TOLD_BYTES
        for line in reversed(tuple(self._kept)):
            bytes_left -= 100 + sum(len(name) + len(text) for name, text in line.fields.items())
            if line.at <= after or bytes_left < 0:
                break
            found.append(line)
        return tuple(reversed(found))

    def close(self, limit_s: float) -> None:
        """Flush the emitted lines, waiting at most `limit_s`."""
        self._writer.close(limit_s)

    def _line(self, event: str, level: Level, fields: Mapping[str, object]) -> str:
        timestamp = datetime.now(UTC).isoformat(timespec="microseconds").replace("+00:00", "Z")
        fields = {"node": self._node, **fields}
        if not self._pretty:
            return json.dumps({**fields, "event": event, "level": level, "timestamp": timestamp}, default=repr)
        pairs = " ".join(f"{name}={_shown(value)}" for name, value in sorted(fields.items()))
        return f"{timestamp} [{level:<9}] {event:<30} {pairs}"

    def _say_lost(self, lines: int) -> str:
        """Render the line about lost lines. It is an error, so that no log level hides it."""
        return self._line("log.lost", "error", {"lines": lines})


def _shown(value: object) -> str:
    """Render a value for a terminal. Text is quoted unless it is a single word."""
    if not isinstance(value, str):
        return repr(value)
    text = escaped(value)
    return text if text and not set(text) & set(" ='\"") else repr(text)


def _plain(value: object) -> str:
    text = value if isinstance(value, str) else json.dumps(value, default=str)
    return text if len(text) <= _LONGEST else f"{text[:_LONGEST]}…"
