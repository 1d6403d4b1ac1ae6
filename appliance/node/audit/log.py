"""Write audit records to the files and to the node's log, from a thread of their own, and read them back."""

import math
import threading
import time
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import islice, takewhile
from pathlib import Path

from appliance.cluster.json_values import to_json
from appliance.frozen import replace
from appliance.ha.model.observation import Alert
from appliance.node.audit import files
from appliance.node.audit.denials import Denials
from appliance.node.runtime.clock import boottime_s, wall_time
from appliance.node.runtime.event_log import TOLD_BYTES, EventLog
from appliance.status.audit import AskAudit, Audit, AuditRecord

_QUEUE_LIMIT = 2000
_RETRY_S = 5.0


class AuditLog:
    """Callable from any thread. Only `read` and `close` wait for the disk."""

    def __init__(self, node: str, directory: Path, events: EventLog) -> None:
        self._node = node
        self._directory = directory
        self._events = events
        self._denials = Denials()
        self._queue = deque[AuditRecord]()
        self._change = threading.Condition()
        self._thread: threading.Thread | None = None
        self._problem = ""

    def record(self, record: AuditRecord) -> None:
        record = replace(record, at=wall_time(), node=self._node)
        with self._change:
            if record.outcome != "denied" or record.id:
                self._put([record])
            if record.outcome == "denied":
                self._put(self._denials.add(replace(record, id=""), boottime_s()))
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, name="audit", daemon=True)
                self._thread.start()

    @property
    def alerts(self) -> tuple[Alert, ...]:
        hint = "free space in the state directory; the node's log has the records meanwhile"
        return (Alert("audit.failed", f"cannot write its audit log: {self._problem}", hint),) if self._problem else ()

    def read(self, question: AskAudit) -> Audit:
        """Return the newest records that fit into one response. Raises OSError."""
        with self._change:
            unwritten = [*self._queue, *self._denials.unwritten]
        denials, attempts, changes = (
            self._newest(name, question, [each for each in unwritten if files.file_of(each) == name])
            for name in (files.DENIALS, files.ATTEMPTS, files.CHANGES)
        )
        ended = {each.id for each in (*attempts, *changes) if each.outcome != "started"}
        changes += (each for each in attempts if each.outcome == "refused" or each.id not in ended)
        wanted = {"all": [*changes, *denials], "changes": changes, "denials": denials}[question.kind]
        newest = sorted(wanted, key=lambda record: record.at, reverse=True)[: question.limit]
        return Audit(tuple(_fitting(newest))[::-1])

    def close(self, limit_s: float) -> None:
        with self._change:
            self._put(self._denials.take_due(math.inf))
            self._change.wait_for(lambda: not self._queue, limit_s)

    def _newest(self, name: str, question: AskAudit, unwritten: Iterable[AuditRecord]) -> list[AuditRecord]:
        written = takewhile(lambda each: each.at > question.after, files.newest_first(self._directory, name))
        found = list(islice(written, 2 * question.limit + 1))  # a change has two records
        return [*(each for each in unwritten if each.at > question.after and each not in found), *found]

    def _put(self, records: list[AuditRecord]) -> None:
        for record in records:
            if record.outcome != "started" and not (record.outcome == "denied" and record.id):
                fields = {
                    name: value for name, value in to_json(record).items() if value and name not in {"at", "node"}
                }
                self._events.audit("warning" if record.outcome == "denied" else "info", fields)
            # Denials get only half of the queue, which fills while the disk does not take records.
            if len(self._queue) < (_QUEUE_LIMIT // 2 if record.outcome == "denied" else _QUEUE_LIMIT):
                self._queue.append(record)
        if records:
            self._change.notify_all()

    def _run(self) -> None:
        while True:
            record = self._next()
            try:
                files.append(self._directory, record)
            except OSError as error:
                self._problem = error.strerror or str(error)
                time.sleep(_RETRY_S)
                continue
            with self._change:
                self._problem = ""
                self._queue.popleft()
                self._change.notify_all()

    def _next(self) -> AuditRecord:
        with self._change:
            while not self._queue:
                ends_s = self._denials.ends_s
                self._change.wait(None if ends_s is None else max(0.0, ends_s - boottime_s()))
                self._put(self._denials.take_due(boottime_s()))
            return self._queue[0]


def _fitting(records: list[AuditRecord]) -> Iterator[AuditRecord]:
    left_bytes = TOLD_BYTES
    for record in records:
        left_bytes -= len(ascii(record))
        if left_bytes < 0:
            return
        yield record
