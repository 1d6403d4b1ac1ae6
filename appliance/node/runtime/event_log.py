"""The catalogue of log events, and the only way to emit them. Log changes, not loop iterations."""

import json
import logging
import sys
from collections import deque
from typing import Any, Literal

import structlog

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
        "backup.error",
        "callback.ended",
        "certificate.problem",
        "certificate.renewed",
        "cluster.event",
        "coordinator.proposed",
        "coordinator.waits",
        "decision.changed",
        "guard.killed",
        "guard.lost",
        "handover.ended",
        "handover.refused",
        "job.ended",
        "lease.gained",
        "lease.vouched",
        "log.lost",
        "loop.failed",
        "metrics.failed",
        "node.began",
        "node.not_reloaded",
        "node.reloaded",
        "node.stopped",
        "peer.refused",
        "pgbouncer.paused",
        "postgres.exited",
        "primary.fenced",
        "proposal.refused",
        "proposal.unknown",
        "raft.failed",
        "raft.leader_changed",
        "raft.members_changed",
        "raft.removed",
        "raft.unencrypted",
        "routing.failed",
        "settings.kept",
        "settings.taken_back",
        "slot.consumer_ahead",
        "slots.error",
        "thread.failed",
        "vip.changed",
        "webhook.failed",
    }
)

KEPT = 2000
"""Number of recent lines that a node keeps in memory for the API."""
_LONGEST = 2000
TOLD_BYTES = 512 << 10

Level = Literal["debug", "info", "warning", "error"]
_LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}


class _Queue:
    """The sink of structlog's processor chain, which passes each line to the writer."""

    def __init__(self, writer: LogWriter) -> None:
        self.debug = self.info = self.warning = self.error = writer.put


class EventLog:
    """Emits catalogued events, tagged with the node name, without ever blocking.

    Output goes to stdout: JSON lines for the systemd journal, or readable lines on a terminal.
    """

    def __init__(self, node: str, level: Level, form: Literal["json", "pretty", "auto"]) -> None:
        pretty = form == "pretty" or (form == "auto" and sys.stdout.isatty())
        self._node, self._level = node, level
        self._kept: deque[LogLine] = deque(maxlen=KEPT)
        self._renderers: list[structlog.typing.Processor] = (
            [_escape, structlog.dev.ConsoleRenderer()] if pretty else [structlog.processors.JSONRenderer()]
        )
        self._rendered = self._logger(structlog.ReturnLogger())
        sys.stdout.flush()
        self._writer = LogWriter(sys.stdout.fileno(), self._say_lost)
        self._log = self._logger(_Queue(self._writer))

    def emit(self, event: str, level: Level = "info", **fields: object) -> None:
        assert event in CATALOGUE, event
        fields = {name: hidden_message(value) if isinstance(value, str) else value for name, value in fields.items()}
        if _LEVELS[level] >= _LEVELS[self._level]:
            texts = {name: _plain(value) for name, value in fields.items()}
            self._kept.append(LogLine(self._node, wall_time(), level, event, texts))
        getattr(self._log, level)(event, **fields)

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

    def _logger(self, end: object) -> Any:
        return structlog.wrap_logger(
            end,
            processors=[
                structlog.processors.add_log_level,
                structlog.processors.TimeStamper(fmt="iso", utc=True),
                *self._renderers,
            ],
            wrapper_class=structlog.make_filtering_bound_logger(_LEVELS[self._level]),
            node=self._node,
        )

    def _say_lost(self, lines: int) -> str:
        """Render the line about lost lines. It is an error, so that no log level hides it."""
        line: str = self._rendered.error("log.lost", lines=lines)
        return line


def _escape(_logger: object, _level: str, line: structlog.typing.EventDict) -> structlog.typing.EventDict:
    """Escape text for the console renderer, which prints strings as they are and other values with `repr`."""
    return {name: escaped(value) if isinstance(value, str) else value for name, value in line.items()}


def _plain(value: object) -> str:
    text = value if isinstance(value, str) else json.dumps(value, default=str)
    return text if len(text) <= _LONGEST else f"{text[:_LONGEST]}…"
