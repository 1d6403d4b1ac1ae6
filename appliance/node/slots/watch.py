"""The control loop's part of logical slots: the settings for them, and what a promotion, start or stop needs."""

import os
import signal
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from appliance.cluster.citus.policy import output_plugins
from appliance.cluster.config import Policy
from appliance.cluster.names import slot_name
from appliance.cluster.slots.steps import KEPT_LIMIT
from appliance.cluster.slots.values import KeptSlot, SlotSpec
from appliance.cluster.spelling import pg_integer
from appliance.cluster.standby.values import SOURCE
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.agent import hold_back
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.disk.storage import may_hang
from appliance.ha.model.linked.links import FEEDBACK_SLOT, SiteSlots
from appliance.ha.model.logical_slots import Fetch, LogicalSeen
from appliance.ha.model.observation import Observation
from appliance.ha.model.reports import ReportSeen
from appliance.ha.slots import proof
from appliance.ha.slots.actions import PinCatalog, PrepareSlots
from appliance.ha.slots.members import (
    DECODES_ON_DEMAND,
    STANDBY_DECODING,
    Elsewhere,
    is_enabled,
    keeps_copies,
    sends_feedback,
)
from appliance.ha.slots.physical import former_slots
from appliance.ha.slots.sites import other_site, serves_feedback
from appliance.node.runtime.clock import boottime_s
from appliance.node.slots import promotion
from appliance.node.slots.files import SlotFetch, Source
from appliance.node.slots.marks import read_mark, slot_directory
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.client.status_query import ServerStatus, Slot
from appliance.postgres.config.settings import DEFAULTS
from appliance.postgres.datadir.control import ControlData
from appliance.postgres.datadir.logical_slots import logical_slots
from appliance.postgres.jobs.runner import start_ticks
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError

CONSUMER_WAIT_S = 0.2
"""A fast shutdown waits until every consumer has confirmed the last record, which some never do."""
_UPGRADE_WAIT_S = 15.0
"""pg_upgrade keeps only a slot that was read to the end."""
_DECLARED_FILE = "appliance.declared"
"""In a physical slot's directory, which PostgreSQL removes with the slot."""
_FETCH_HOLDS_S = 30.0
"""Vacuum on the primary does not wait for slots that were fetched and not placed."""


class LogicalWatch:
    """Used by the control loop only, except that the slot service reads `fetch_errors`."""

    def __init__(self, me: str, data_dir: Path, binaries: Binaries, monitor: Monitor) -> None:
        self._me = me
        self._data_dir = data_dir
        self._major = binaries.major
        self._monitor = monitor
        minor = binaries.version.partition(".")[2]
        self._installed = self._version = binaries.major * 10000 + (int(minor) if minor.isdecimal() else 0)
        self._running = 0
        """The version that the running server has reported. The installed one may differ."""
        self._answer: ServerStatus | None = None
        self._chosen: tuple[str, ...] = ()
        self._ahead = (0.0, 0)
        """When the furthest standbys were last compared with the chosen ones, and how far those were."""
        self._pinned, self._prepared, self._skipped_to_lsn = False, False, 0
        self._copies: Mapping[str, ReportSeen] = {}
        self._sources: dict[str, tuple[int, list[KeptSlot]]] = {}
        self._fetch: SlotFetch | None = None
        self._fetch_for: object = None
        self._fetch_s = self._fetching_s = 0.0
        self._tried = False
        self.site: SiteSlots | None = None
        self._consumer_wait_s = CONSUMER_WAIT_S
        self.fetch_errors: Mapping[str, str] = {}

    @property
    def inputs(self) -> object:
        """What `parameters` depends on besides its arguments."""
        return self._chosen, self._version, self._running

    def parameters(
        self, state: ClusterState, policy: Policy, given: Mapping[str, str], *, in_recovery: bool
    ) -> dict[str, str]:
        """Return the parameters that the slots need. They override the configured ones."""
        slots, found = state.logical_slots, {}
        if (slots.kept or slots.reset or policy.logical.declared) and sends_feedback(state, self._me, self._major):
            found["hot_standby_feedback"] = "on"
        decodes = given.get("wal_level", "").lower() == "logical" or self._major >= DECODES_ON_DEMAND
        if decodes and hold_back.applies(state, policy, self._version):
            listed = hold_back.listed(state, self._me, self._chosen, in_recovery=in_recovery)
            found["synchronized_standby_slots"] = ",".join(listed)
        return found if policy.citus is None else found | output_plugins(given, self._running)

    def _undeclared(self, state: ClusterState, policy: Policy, observation: Observation) -> frozenset[str]:
        """Mark the declared physical slots, and return the slots that only have the name of a formerly declared one."""
        assert observation.instance is not None
        others = observation.instance.slots - {*policy.slots, *policy.logical.declared}
        others -= set(map(slot_name, (*state.members, *state.removed)))
        former = others and others & former_slots(state)
        if may_hang(observation.storage):
            return former
        for name in observation.instance.slots.intersection(policy.slots):
            with suppress(OSError):  # without the mark, the slot is never dropped
                (slot_directory(self._data_dir, name) / _DECLARED_FILE).touch(0o600, exist_ok=False)
        return frozenset(
            n for n in former if not os.access(slot_directory(self._data_dir, n) / _DECLARED_FILE, os.F_OK)
        )

    def _is_new(self, state: ClusterState, policy: Policy, slot: Slot) -> bool:
        kept = state.logical_slots.kept
        if slot.name in kept or not slot.plugin or slot.wal_status == "lost" or len(kept) >= KEPT_LIMIT:
            return False
        if not (is_enabled(state) and policy.logical.keeps(slot.name, SlotSpec(slot.database, slot.plugin))):
            return False
        with suppress(OSError):
            mark = read_mark(slot_directory(self._data_dir, slot.name))
            return mark is None or not mark.number  # otherwise it was kept, and is being dropped
        return True

    def observe(
        self,
        state: ClusterState,
        policy: Policy,
        observation: Observation,
        answer: ServerStatus | None,
        reports: Mapping[str, ReportSeen],
    ) -> LogicalSeen:
        if observation.postmaster is None or (answer is not None and answer.in_recovery):
            self._pinned, self._prepared, self._skipped_to_lsn, self._chosen = False, False, 0, ()
        if observation.postmaster is None:
            self._answer, self._version, self._running = None, self._installed, 0
        self._consumer_wait_s = _UPGRADE_WAIT_S if state.frozen else CONSUMER_WAIT_S
        self._copies = proof.last_with_copies(state, self._copies, reports)
        fetch = self._watch_fetch(state, observation, reports)
        known = LogicalSeen(skipped_to_lsn=self._skipped_to_lsn, standby_decodes=self._major >= STANDBY_DECODING)
        if answer is None or observation.instance is None:
            return replace(known, fetch=fetch, fetch_s=boottime_s() - self._fetch_s)
        self._answer = answer
        self._version = self._running = answer.server_version
        holds_back = hold_back.applies(state, policy, self._version)
        if holds_back and not answer.in_recovery:
            self._choose(state, observation)
        logical = [slot for slot in answer.slots if not slot.physical]
        unpinned = self._unpinned(state, answer)
        return replace(
            known,
            new=frozenset(
                s.name for s in logical if not may_hang(observation.storage) and self._is_new(state, policy, s)
            ),
            undeclared=self._undeclared(state, policy, observation),
            unpinned=unpinned,
            catalog_xmin=proof.oldest_needed(self._copies, answer.transactions) if unpinned else 0,
            holds_back=holds_back,
            listed=frozenset(filter(None, answer.synchronized_slots.split(","))),
            present=frozenset(slot.name for slot in logical),
            unflagged=frozenset(slot.name for slot in logical if not slot.failover and slot.wal_status != "lost"),
            prepared=self._prepared,
        )

    def _unpinned(self, state: ClusterState, answer: ServerStatus) -> frozenset[str]:
        """A cascading standby is left out, because its feedback never arrives through its own slot."""
        opening = state.appointment is not None and not state.appointment.opened and not answer.in_recovery
        if not opening or self._pinned or not state.logical_slots.kept:
            return frozenset()
        direct = (m.name for m in state.members.values() if (m.tags.get("replicatefrom") or self._me) == self._me)
        names = frozenset(slot_name(name) for name in direct if sends_feedback(state, name, self._major))
        names |= {FEEDBACK_SLOT} if serves_feedback(state) else set()
        return names - {slot_name(self._me), *(slot.name for slot in answer.slots if slot.has_xmin)}

    def pin(self, action: PinCatalog) -> None:
        """Raise PostgresError."""
        self._pinned = True
        self._monitor.send_feedback(action.names, action.catalog_xmin)

    def _choose(self, state: ClusterState, observation: Observation) -> None:
        assert observation.instance is not None
        senders, now_s, due_lsn = observation.instance.senders, boottime_s(), 0
        furthest = hold_back.choose(state, (), senders, 0)
        reached_lsn = min((s.flushed_lsn for s in senders if s.member in furthest), default=0)
        if now_s - self._ahead[0] >= hold_back.SWAP_S:
            due_lsn, self._ahead = self._ahead[1], (now_s, reached_lsn)
        self._chosen = hold_back.choose(state, self._chosen, senders, due_lsn)

    def prepare(self, action: PrepareSlots, between: Callable[[], None]) -> None:
        """Raise PostgresError. The slot service sets the flags that are left."""
        self._prepared = True
        if action.skips_wal:
            self._skipped_to_lsn = promotion.skip_wal(self._monitor)
        slots = [slot for slot in (self._answer.slots if self._answer else ()) if slot.name in action.flags]
        failures = []
        for database in sorted({slot.database for slot in slots}):
            try:
                promotion.set_flags(self._monitor, database, [s.name for s in slots if s.database == database], between)
            except PostgresError as error:
                failures.append(f"database {database}: {error}")
                between()
        if failures:
            raise PostgresError("; ".join(failures))

    def end_consumers_soon(self) -> None:
        """Call at the start of a fast shutdown, after which PostgreSQL answers no SQL."""
        answer, self._answer = self._answer, None
        if answer is None:
            return
        readers = {slot.active_pid for slot in answer.slots if not slot.physical}
        if processes := {pid: _started(pid) for pid in readers & {sender.pid for sender in answer.walsenders}}:
            timer = threading.Timer(self._consumer_wait_s, _terminate, (processes,))
            timer.daemon = True
            timer.start()

    def _watch_fetch(
        self, state: ClusterState, observation: Observation, reports: Mapping[str, ReportSeen]
    ) -> Fetch | None:
        """Offer one fetch for each start of a standby."""
        directory, now_s = observation.directory, boottime_s()
        runs = observation.postmaster is not None or bool(directory.stray_pid)
        stale = self._fetch is not None and now_s - self._fetching_s > _FETCH_HOLDS_S
        if runs or stale or self._fetch_for != (directory.incarnation, state.epoch):
            if self._fetch is not None:
                self._fetch.abandon()
                late = (kept.name for _, slots in self._sources.values() for kept in slots if runs)
                self.fetch_errors = dict.fromkeys(late, "PostgreSQL had to start before the files were fetched")
            self._fetch, self._tried, self._fetch_for = None, False, (directory.incarnation, state.epoch)
        usable = directory.kind is DirectoryKind.CLUSTER and directory.incarnation and not directory.problem
        if runs or self._tried or not usable or not state.logical_slots.kept or may_hang(observation.storage):
            return None
        if self._fetch is not None:
            self._fetching_s = now_s if self._fetch.thread.is_alive() else self._fetching_s
            return Fetch.RUNNING if self._fetch.thread.is_alive() else Fetch.FETCHED
        self.site = other_site(state, observation.linked)
        self._sources = self._find_sources(state, reports)
        return Fetch.DUE if self._sources and is_enabled(state) and keeps_copies(state, self._me, self._major) else None

    def _find_sources(
        self, state: ClusterState, reports: Mapping[str, ReportSeen]
    ) -> dict[str, tuple[int, list[KeptSlot]]]:
        elsewhere, found = Elsewhere(state, reports, self._me, self.site), dict[str, tuple[int, list[KeptSlot]]]()
        for name, kept in sorted(state.logical_slots.kept.items()):
            if (source := elsewhere.source(kept.id)) and not os.path.exists(slot_directory(self._data_dir, name)):
                report = (
                    self.site.report if self.site and self.site.report and source == SOURCE else reports[source].report
                )
                found.setdefault(source, (report.timeline, []))[1].append(kept)
        return found

    def fetch(self, conninfo: Callable[[str], str], control: ControlData | None) -> None:
        self._tried = control is None
        if control is not None:
            sources = [Source(conninfo(member), timeline, slots) for member, (timeline, slots) in self._sources.items()]
            self._fetch = SlotFetch(self._data_dir, control, sources)
            self._fetch_s = self._fetching_s = boottime_s()
            self._fetch.thread.start()

    def place(self, parameters: Mapping[str, str], physical: int) -> None:
        """Place no more slots than fit beside `physical` ones: PostgreSQL would not start."""
        fetch, self._fetch, self._tried = self._fetch, None, True
        if fetch is None:
            return
        limit = pg_integer({**DEFAULTS, **parameters}["max_replication_slots"]) or 0
        on_disk = sum(not path.name.endswith(".tmp") for path in (self._data_dir / "pg_replslot").iterdir())
        room = max(0, limit - max(on_disk, len(logical_slots(self._data_dir)) + physical))
        left, fetch.fetched = fetch.fetched[room:], fetch.fetched[:room]
        self.fetch_errors = fetch.errors | dict.fromkeys(left, "all replication slots are in use")
        fetch.place()


def _started(pid: int) -> int | None:
    with suppress(OSError):
        return start_ticks(pid)
    return None


def _terminate(processes: Mapping[int, int | None]) -> None:
    _signal(processes)
    time.sleep(CONSUMER_WAIT_S)
    _signal(processes)  # after the first, a walsender waits until its consumer takes the error message


def _signal(processes: Mapping[int, int | None]) -> None:
    for pid, started in processes.items():
        with suppress(OSError):
            if started is not None and start_ticks(pid) == started:
                os.kill(pid, signal.SIGTERM)
