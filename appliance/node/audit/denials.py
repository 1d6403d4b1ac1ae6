"""Limit the number of records that denials cause, without losing count of them. The caller supplies the time."""

from appliance.frozen import replace
from appliance.status.audit import AuditRecord

WINDOW_S = 60.0
KINDS_LIMIT = 30
"""The different denials in one window that get records of their own, for known and again for unknown clients."""
_OTHERS = ("other clients", "other requests", "access.denied")

_Kind = tuple[str, str, str]


class Denials:
    """The first denial of a kind is recorded at once. Its repetitions become one record at the end of the window."""

    def __init__(self) -> None:
        self._seen: dict[bool, set[_Kind]] = {True: set(), False: set()}
        """by whether the client is identified, so that a flood cannot hide the denial of a real token"""
        self._repeated: dict[_Kind, AuditRecord] = {}
        self.ends_s: float | None = None
        """None: no window is open"""

    def add(self, record: AuditRecord, now_s: float) -> list[AuditRecord]:
        """Return the records to write now."""
        due = self.take_due(now_s)
        if self.ends_s is None:
            self.ends_s = now_s + WINDOW_S
        kind = (record.requester, record.action, record.code)
        seen = self._seen[record.identified]
        if kind not in seen and len(seen) < KINDS_LIMIT:
            seen.add(kind)
            return [*due, record]
        if kind not in seen:
            kind = _OTHERS
            record = AuditRecord(kind[0], kind[1], "denied", code=kind[2], at=record.at, node=record.node)
        earlier = self._repeated.get(kind)
        self._repeated[kind] = replace(record, id="", count=1 + (earlier.count if earlier else 0))
        return due

    @property
    def unwritten(self) -> list[AuditRecord]:
        return list(self._repeated.values())

    def take_due(self, now_s: float) -> list[AuditRecord]:
        if self.ends_s is None or now_s < self.ends_s:
            return []
        due = self.unwritten
        self._seen = {True: set(), False: set()}
        self._repeated = {}
        self.ends_s = None
        return due
