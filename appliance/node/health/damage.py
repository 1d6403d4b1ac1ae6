"""Notice damaged data that PostgreSQL has met, and remember it: a crash resets its counters."""

import json
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from appliance.cluster.integrity.values import NAME_A_SOURCE
from appliance.cluster.json_values import from_json, to_json
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen, replace
from appliance.ha.model.disk.damage import NOTICED
from appliance.ha.model.health import Fault, Health
from appliance.node.health.logins import Logins
from appliance.node.health.suspects import Layout, Suspect, named_pages, named_relations, page_fault, table_fault
from appliance.postgres.log.entries import Entry
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, write_atomically
from appliance.words import counted

_COUNTED = "checksum failures"
_ANYWHERE = Suspect()
_KEPT = 64
_TIME_LIMIT_S = 1.0
"""No further lookup or check starts after this time, because the other health checks wait meanwhile."""
_TABLE_AGAIN_S = 60.0


@frozen
class _Case:
    suspect: Suspect
    logged_s: float
    """Unix time"""
    fault: str = ""
    """what the node's own check has found"""


def forget_pages(state_dir: Path) -> None:
    """Forget the checksum failures and the unconfirmed errors so far, after `verify` or `repair` has found nothing."""
    (state_dir / "damage.cleared").touch()
    (state_dir / "damage").unlink(missing_ok=True)


def suspect_pages(state_dir: Path) -> dict[str, tuple[int, ...]]:
    """Return the blocks that `verify` should compare first, by path."""
    pages = [case.suspect for case in _stored(state_dir) if case.suspect.path]
    return {path: tuple(page.block for page in pages if page.path == path) for path in {page.path for page in pages}}


def _stored(state_dir: Path) -> tuple[_Case, ...]:
    with suppress(ValueError):
        cases: tuple[_Case, ...] = from_json(tuple[_Case, ...], json.loads(read_text(state_dir / "suspects") or "[]"))
        return cases
    return ()


def cleared_s(state_dir: Path) -> float:
    with suppress(OSError):
        return (state_dir / "damage.cleared").stat().st_mtime
    return 0.0


def with_known_damage(health: Health, state: ClusterState, member: str) -> Health:
    """Replace what PostgreSQL has noticed with what a scan has found (R29)."""
    if member not in state.integrity.unfit:
        return health
    files, subject = state.integrity.files_of(member), f"damage {member}"
    files = tuple(file for file in files if file.proven) or files
    where = ", ".join(dict.fromkeys(file.relation or file.path for file in files[:3])) + ", ..." * (len(files) > 3)
    message = (
        f"has {counted(sum(file.pages for file in files), 'damaged page')} in {where}" if files else "has damaged pages"
    )
    fault = Fault("data.damaged", subject, message, f"check its storage, and run `appliance repair {member}`")
    if not state.integrity.members[member].proven:
        fault = replace(fault, message=f"differs from another member in {where}", hint=NAME_A_SOURCE)
    return replace(health, faults=(fault, *(each for each in health.faults if each.subject != subject)))


class Damage:
    """Used by one thread."""

    def __init__(self, member: str, state_dir: Path, data_dir: Path) -> None:
        self._member = member
        self._state_dir = state_dir
        self._data_dir = data_dir
        self._cases = {case.suspect: case for case in _stored(state_dir)}
        self._table_due_s: dict[Suspect, float] = {}
        self.faults: list[Fault] = []

    @property
    def is_suspected(self) -> bool:
        """The log has reported damage that the checks here could neither confirm nor rule out."""
        return bool(self._cases) and not self.faults

    def check(self, logged: list[Entry], facts: Mapping[str, Any], logins: Logins, now_s: float) -> None:
        """Check what these errors name, and what was found damaged before. `facts` are of `limits.SERVER`."""
        before = tuple(self._cases.values())
        evidence = self._counted_failures(facts["checksum_failures"])
        for suspect in _suspects(logged, logins):
            self._cases[suspect] = replace(self._cases.pop(suspect, _Case(suspect, 0.0)), logged_s=time.time())
        self._examine(Layout(self._data_dir, *facts["page_layout"]), logins, now_s)
        self._keep(before)
        evidence = next((case.fault for case in self._cases.values() if case.fault), evidence)
        hint = (
            "check its storage, and run `appliance verify`; if that finds nothing, repair the object, or run"
            f" `appliance reinit {self._member}` on a standby"
        )
        found = Fault("data.damaged", f"damage {self._member}", f"{NOTICED} ({evidence})", hint, from_log=True)
        self.faults = [found] if evidence else []

    def _examine(self, layout: Layout, logins: Logins, now_s: float) -> None:
        """Check the cases in turn, as far as the time reaches. Pages take least, so they come first."""
        until_s = time.monotonic() + _TIME_LIMIT_S
        self._table_due_s = {table: due_s for table, due_s in self._table_due_s.items() if due_s > now_s}
        for suspect, case in sorted(self._cases.items(), key=lambda item: not item[0].path):
            if suspect == _ANYWHERE or suspect in self._table_due_s or time.monotonic() > until_s:
                continue
            if suspect.path:
                fault = page_fault(layout, suspect)
            else:
                fault = table_fault(logins, suspect)
                self._table_due_s[suspect] = now_s + _TABLE_AGAIN_S
            is_left_to_verify = fault is None and suspect.table and not case.fault
            if fault == "" or is_left_to_verify:
                del self._cases[suspect]
            else:
                self._cases[suspect] = replace(case, fault=fault or "")

    def _keep(self, before: tuple[_Case, ...]) -> None:
        """Store the confirmed cases, and the newest others that no verify has ruled out."""
        since_s = cleared_s(self._state_dir)
        cases = (case for case in self._cases.values() if case.fault or case.logged_s > since_s)
        kept = tuple(sorted(cases, key=lambda case: (bool(case.fault), case.logged_s))[-_KEPT:])
        self._cases = {case.suspect: case for case in kept}
        if kept != before:
            with suppress(OSError):
                write_atomically(self._state_dir / "suspects", json.dumps(to_json(kept)))

    def _counted_failures(self, databases: Sequence[str]) -> str:
        """`databases` are those in which the server counts checksum failures. The record ends with its directory."""
        record, directory = self._state_dir / "damage", str(self._data_dir.stat().st_ino)
        recorded_for, _, evidence = (read_text(record) or "").partition(" ")
        if recorded_for == directory and evidence.startswith(_COUNTED):
            return evidence
        if recorded_for == directory:  # 0.6.0 has taken it from the log
            self._cases |= {each: _Case(each, time.time()) for each in (*named_pages(evidence), _ANYWHERE)}
        record.unlink(missing_ok=True)
        if not databases:
            return ""
        evidence = f"{_COUNTED} in {', '.join(databases)}"
        with suppress(OSError):
            write_atomically(record, f"{directory} {evidence}")
        return evidence


def _suspects(logged: list[Entry], logins: Logins) -> set[Suspect]:
    found, until_s = set[Suspect](), time.monotonic() + _TIME_LIMIT_S
    for entry in dict.fromkeys(entry._replace(prefix="", pid=0) for entry in logged):
        if pages := named_pages(entry.message):
            found.update(pages if len(found) < _KEPT**2 else [_ANYWHERE])
            continue
        found.add(_ANYWHERE)  # a view or a function can hide the table
        if entry.database and time.monotonic() < until_s:
            with suppress(PostgresError):
                found.update(named_relations(logins, entry))
    return found
