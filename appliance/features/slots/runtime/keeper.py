"""One round of the slot service: poll the local slots, carry out what the rules decide, and build the report."""

import secrets
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from appliance.cluster.records import Order
from appliance.cluster.slots.commands import AdoptSlots, ForgetSlots, SlotCommand
from appliance.cluster.slots.values import KeptSlot, SlotSpec, is_table_sync
from appliance.features.slots.rules import copies
from appliance.features.slots.rules.copies import SEED_PREFIX, Fate, LocalSlot, Survey
from appliance.features.slots.runtime import sql
from appliance.features.slots.runtime.readiness import ReadinessWatch
from appliance.features.slots.runtime.workers import ADVANCE, Work, Workers, described
from appliance.frozen import replace
from appliance.ha.model.logical_slots import LogicalReport, Mark, Pin
from appliance.ha.model.observation import Alert
from appliance.ha.model.reports import FRESH_S
from appliance.ha.slots.members import STANDBY_DECODING, Elsewhere, keeps_copies
from appliance.ha.slots.sites import other_site
from appliance.node.runtime.clock import boottime_s, wall_time
from appliance.node.slots import marks
from appliance.node.slots.promotion import set_flags
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import NodeSnapshot

_SEED_WAIT_S = 10.0
"""How long a declared slot waits for the standbys' seeds."""
_LOAD_AGAIN_S = 10.0


class Keeper:
    """Lives as long as one postmaster. Used by the service's thread only; methods raise PostgresError and OSError."""

    def __init__(
        self,
        data_dir: Path,
        major: int,
        monitor: Monitor,
        workers: Workers,
        propose: Callable[[SlotCommand], object],
        readiness: ReadinessWatch,
    ) -> None:
        self._data_dir = data_dir
        self._major = major
        self._monitor = monitor
        self._workers = workers
        self._propose = propose
        self._readiness = readiness
        self._errors: dict[str, str] = {}
        """The result of the last attempt, by `advance ID`, `copy ID`, `load PLUGIN`, `create NAME` or `flag NAME`."""
        self._since_s: dict[str, float] = {}
        self._advanced: dict[str, int] = {}
        self._loaded_s = self._logged_s = -_LOAD_AGAIN_S
        self.started: Mapping[str, int] = {}
        self.end_lsn = 0
        self.alerts: tuple[Alert, ...] = ()

    def round(self, snapshot: NodeSnapshot, fetch_errors: Mapping[str, str], *, acts: bool) -> LogicalReport:
        """`acts`: the cluster state is current, and no election or promotion is in progress."""
        results, creating = self._workers.collect(), self._workers.creating()
        self._errors |= results
        polled = sql.poll(self._monitor, self._data_dir)
        if polled.in_recovery and polled.creating:
            sql.yield_to_replay(self._monitor)
        survey = self._survey(snapshot, polled, creating)
        self._mark_copies(survey, results)
        if acts and not self._settle(snapshot, survey):
            self._start_work(snapshot, survey, polled)
            if not survey.in_recovery:
                self._as_primary(snapshot, survey)
        self.started, self.end_lsn = {} if polled.in_recovery else polled.started, polled.end_lsn
        self.alerts = tuple(self._alerts(survey))
        errors = {**{f"copy {k.id}": fetch_errors.get(n, "") for n, k in survey.kept.items()}, **self._errors}
        return LogicalReport(
            timeline=survey.timeline,
            copies=self._readiness.copies(snapshot, survey, errors, holds_back=polled.held_at_lsn is not None),
            pins=tuple(Pin(*pin) for pin in sorted(polled.pins.items()) if self._major < STANDBY_DECODING),
            seeds=tuple(sorted(s.spec.database for s in survey.slots.values() if s.name.startswith(SEED_PREFIX))),
            creating=survey.in_recovery and bool(polled.creating),
        )

    def _survey(self, snapshot: NodeSnapshot, polled: sql.Polled, creating: frozenset[str]) -> Survey:
        """Leave out a slot that a worker has created and not marked yet."""
        instance, now_s, state = snapshot.observation.instance, boottime_s(), snapshot.state
        assert instance is not None
        ids = {kept.id for kept in state.logical_slots.kept.values()}
        found = {name: slot for name, slot in polled.slots.items() if slot.mark or name not in creating}
        unknown = [name for name, slot in found.items() if slot.mark is None or slot.mark.id not in ids]
        wanted = (
            f"create {n}" for n in (*snapshot.policy.logical.declared, *state.logical_slots.reset) if n not in found
        )
        self._since_s = {key: self._since_s.get(key, now_s) for key in (*unknown, *wanted)}
        slots = {name: replace(slot, age_s=now_s - self._since_s.get(name, now_s)) for name, slot in found.items()}
        where = (polled.in_recovery, instance.timeline, polled.end_lsn)
        elsewhere = Elsewhere(state, snapshot.reports, snapshot.node, other_site(state, snapshot.observation.linked))
        primary = snapshot.reports.get(state.primary or "")
        hears_primary = primary is not None and primary.age_s <= FRESH_S and primary.report.logical is not None
        return Survey(
            state,
            snapshot.policy.logical,
            snapshot.node,
            self._major,
            *where,
            slots,
            elsewhere,
            polled.databases,
            hears_primary,
        )

    def _write_mark(self, name: str, mark: Mark | None) -> None:
        marks.write_mark(marks.slot_directory(self._data_dir, name), mark)

    def _mark_copies(self, survey: Survey, results: Mapping[str, str]) -> None:
        """Record that the log has a slot, and that an advance has shown placed files to be complete."""
        for kept in survey.kept.values():
            if (slot := survey.copy_of(kept)) is not None and slot.mark is not None:
                placed = None if slot.read or results.get(f"advance {kept.id}") == "" else slot.mark.placed
                if (mark := Mark(kept.id, kept.number, survey.state.recovery.number, placed)) != slot.mark:
                    self._write_mark(slot.name, mark)
                self._errors.pop(f"copy {kept.id}", None)
            if slot is None or slot.read:
                self._errors.pop(f"advance {kept.id}", None)

    def _settle(self, snapshot: NodeSnapshot, survey: Survey) -> bool:
        """Forget, drop and adopt slots. Return whether the survey is out of date now."""
        incarnation = snapshot.observation.directory.incarnation
        # No client drops a slot while PostgreSQL is down. A standby that has lost files gets a new copy.
        this_start = (
            f"{incarnation} {snapshot.observation.postmaster.started if snapshot.observation.postmaster else ''}"
        )
        held = marks.read_held(self._data_dir, this_start if survey.in_recovery else incarnation)
        if gone := copies.to_forget(survey, held):
            self._propose(ForgetSlots(gone, order=Order(at=wall_time())))
            return True
        fates = {slot.name: copies.fate(survey, slot) for slot in survey.slots.values() if not _is_seed(slot)}
        kept = {name: survey.kept[name].id for name, fate in fates.items() if fate is Fate.KEEP}
        adopted = [self._identified(survey, survey.slots[name]) for name, fate in fates.items() if fate is Fate.ADOPT]
        # Written first: a copy that this node drops itself must never look like one that a client has dropped.
        marks.write_held(self._data_dir, incarnation, kept | {slot.name: slot.id for slot in adopted}, this_start)
        wanted, seeds = copies.seeds(survey), filter(_is_seed, survey.slots.values())
        fates |= {seed.name: Fate.DROP for seed in seeds if seed.invalid or seed.database_oid not in wanted}
        for name, fate in fates.items():
            if fate is Fate.DROP:
                with suppress(PostgresError):  # still in use, so it is tried again
                    sql.drop(self._monitor, survey.slots[name])
            elif fate in {Fate.CLAIM, Fate.RELEASE}:
                self._write_mark(name, Mark(survey.kept[name].id) if fate is Fate.CLAIM else None)
        if adopted:
            self._propose(AdoptSlots(survey.me, survey.state.logical_slots.adoptions, tuple(adopted), wall_time()))
        return False

    def _identified(self, survey: Survey, slot: LocalSlot) -> KeptSlot:
        mark = Mark(slot.mark.id if slot.mark is not None else secrets.token_hex(6))
        if mark != slot.mark:
            self._write_mark(slot.name, mark)
        return KeptSlot(slot.name, mark.id, slot.spec, slot.database_oid, slot.name in survey.policy.declared)

    def _start_work(self, snapshot: NodeSnapshot, survey: Survey, polled: sql.Polled) -> None:
        """Members' physical slots come first, because commits may wait for them."""
        instance = snapshot.observation.instance
        self._workers.start(ADVANCE, _by_database(self._advances(survey, polled)))
        if boottime_s() - self._loaded_s > _LOAD_AGAIN_S or _plugins(survey).keys() - self._errors.keys():
            self._loaded_s = boottime_s()
            loads = (Work(key, partial(sql.Session.load, plugin=plugin)) for key, plugin in _plugins(survey).items())
            self._workers.start("load", _by_database((self._monitor.database, work) for work in loads))
        if instance is not None and instance.gets_wal and not snapshot.report.slots_problem:
            self._workers.start("copy", _by_database(self._copies(survey, polled)))
            self._workers.start("create", _by_database(self._creations(snapshot, survey, polled)))

    def _advances(self, survey: Survey, polled: sql.Polled) -> Iterator[tuple[str, Work]]:
        """An advance moves catalog_xmin by only one step, so a standby repeats it once at the same position."""
        for kept in survey.kept.values():
            slot = survey.copy_of(kept)
            if slot is None or slot.mark is None:
                continue
            held = polled.held_at_lsn if slot.failover and polled.held_at_lsn is not None else survey.end_lsn
            lsn, key = copies.target(survey, kept, slot, held), f"advance {kept.id}"
            again = survey.in_recovery and self._advanced.get(kept.id, lsn) != lsn
            if lsn is not None and (lsn > slot.confirmed_lsn or again or slot.mark.placed or self._errors.get(key)):
                yield slot.spec.database, Work(key, partial(self._advance, kept, slot.confirmed_lsn, lsn))

    def _advance(self, kept: KeptSlot, from_lsn: int, lsn: int, session: sql.Session) -> None:
        session.advance(kept.name, lsn)
        self._advanced[kept.id] = from_lsn

    def _copies(self, survey: Survey, polled: sql.Polled) -> Iterator[tuple[str, Work]]:
        for kept in copies.missing(survey):
            donor = copies.donor(survey, kept)
            if donor is not None and kept.name not in polled.slots.keys() | polled.creating:
                lsn = max(donor.confirmed_lsn, min(survey.position(kept), survey.end_lsn))
                yield donor.spec.database, Work(f"copy {kept.id}", partial(self._copy, donor, kept, lsn), kept.name)

    def _copy(self, donor: LocalSlot, kept: KeptSlot, lsn: int, session: sql.Session) -> None:
        session.copy(donor.name, kept.name, kept.spec.plugin, lsn)
        self._write_mark(kept.name, Mark(kept.id))

    def _creations(self, snapshot: NodeSnapshot, survey: Survey, polled: sql.Polled) -> Iterator[tuple[str, Work]]:
        donors = {kept.database_oid for kept in copies.missing(survey) if copies.donor(survey, kept) is not None}
        unseeded = copies.seeds(survey) - donors
        wanted = {f"{SEED_PREFIX}{oid}": SlotSpec(survey.databases[oid], "pgoutput") for oid in unseeded}
        for name, spec in () if survey.in_recovery else copies.to_create(survey).items():
            waited_s = boottime_s() - self._since_s.get(f"create {name}", boottime_s())
            if waited_s > _SEED_WAIT_S or self._is_seeded(snapshot, survey, spec):
                wanted[name] = spec
        for name in sorted(wanted.keys() - polled.slots.keys() - polled.creating):
            yield (
                wanted[name].database,
                Work(f"create {name}", partial(sql.Session.create, name=name, spec=wanted[name])),
            )

    def _is_seeded(self, snapshot: NodeSnapshot, survey: Survey, spec: SlotSpec) -> bool:
        """Seeds that are older than a slot let the standbys copy it before its consumer has ever connected."""
        if self._major < STANDBY_DECODING or spec.two_phase or spec.database not in survey.databases.values():
            return True
        others = (seen.report for name, seen in snapshot.reports.items() if name != survey.me and seen.age_s <= FRESH_S)
        standbys = (report for report in others if keeps_copies(survey.state, report.node, self._major))
        return all(report.logical is not None and spec.database in report.logical.seeds for report in standbys)

    def _as_primary(self, snapshot: NodeSnapshot, survey: Survey) -> None:
        waiting = any(
            s.report.logical and s.report.logical.creating and s.age_s <= FRESH_S for s in snapshot.reports.values()
        )
        waiting |= (site := other_site(survey.state, snapshot.observation.linked)) is not None and site.creating
        if waiting and self._major >= STANDBY_DECODING and boottime_s() - self._logged_s >= 1.0:
            self._logged_s = boottime_s()
            self._monitor.execute("SELECT pg_log_standby_snapshot()")
        for kept in survey.kept.values() if snapshot.observation.logical.holds_back else ():
            slot = survey.copy_of(kept)
            if slot is not None and not (slot.failover or slot.invalid or is_table_sync(slot.name)):
                try:
                    set_flags(self._monitor, slot.spec.database, [slot.name], lambda: None)
                except PostgresError as error:
                    self._errors[f"flag {slot.name}"] = described(error)

    def _alerts(self, survey: Survey) -> Iterator[Alert]:
        for name, spec in () if survey.in_recovery else sorted(copies.to_create(survey).items()):
            if name not in survey.slots and (error := self._errors.get(f"create {name}")):
                hint = f"check database {spec.database} and plugin {spec.plugin}, or remove the slot"
                yield Alert("slot.not_created", f"cannot create slot {name}: {error}", hint)
        for name, slot in sorted(survey.slots.items()):
            if not slot.failover and not survey.in_recovery and (error := self._errors.get(f"flag {name}")):
                hint = (
                    "end the session that uses the slot; until then a failover may lose commits that it has delivered"
                )
                yield Alert("slot.not_held_back", f"cannot set the failover flag of slot {name}: {error}", hint)


def _is_seed(slot: LocalSlot) -> bool:
    return slot.name.startswith(SEED_PREFIX)


def _plugins(survey: Survey) -> dict[str, str]:
    return {f"load {kept.spec.plugin}": kept.spec.plugin for kept in survey.kept.values()}


def _by_database(works: Iterator[tuple[str, Work]]) -> dict[str, list[Work]]:
    found: dict[str, list[Work]] = {}
    for database, work in works:
        found.setdefault(database, []).append(work)
    return found
