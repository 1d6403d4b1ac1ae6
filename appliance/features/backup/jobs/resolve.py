"""The job that plans and checks a restore. The operator waits for it, so it imports no SQL client."""

import math
import time
from pathlib import Path

from appliance.cluster.backup.values import RestorePlan, Target
from appliance.features.backup import windows
from appliance.features.backup.jobs import targets
from appliance.features.backup.jobs.archived_wal import ArchivedWal
from appliance.features.backup.jobs.listing import Reader
from appliance.features.backup.jobs.points import last_point
from appliance.features.backup.jobs.space import check_space
from appliance.features.backup.jobs.specs import (
    Resolve,
    Result,
    Site,
)
from appliance.features.backup.recovery.opened import read_opened, stop_lsn
from appliance.features.backup.repository import Repository
from appliance.features.backup.stored_config import CONFIG_NOTE
from appliance.features.backup.windows import GapError, TargetError
from appliance.frozen import replace
from appliance.postgres.datadir.layout import check_replaceable
from appliance.postgres.datadir.swap import check_place
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError

_LIST_LIMIT_S, _LOCATE_LIMIT_S = 30.0, 45.0
"""The operator waits for the checks. A longer listing or search of the WAL is left to the restore itself."""
_ARRIVAL_S = 5.0
"""Another cluster may be pushing segments out of order. A hole that closes within this time was no gap."""


def resolve(site: Site, binaries: Binaries, spec: Resolve) -> Result:
    """Check a restore without changing anything."""
    Repository(site).check_version(binaries.major)
    try:
        reader = Reader(site, binaries, spec.listing, beside=not spec.delta)
        if spec.finds_point:
            return Result(point=last_point(_wal(reader, binaries, _LOCATE_LIMIT_S), reader.history, spec.target))
        reader, plan, reached = _planned(reader, site, binaries, spec)
    except TargetError as error:
        return Result(str(error), "restore.target")
    if reader.timed_out:
        reached = f"{reached}; the restore lists the rest of its WAL before it writes a file".removeprefix("; ")
    contents = Repository(site, plan.stanza).contents(plan.backup.label, spec.database or "")
    opened = read_opened(site) if spec.database is not None else None
    if (
        opened
        and opened.reaches(plan, spec.database or "")
        and (spec.moves_copy or stop_lsn(plan) == stop_lsn(opened.plan))
    ):
        return Result("the open copy needs no further space", plan=plan, reached=reached)
    note = reader.stanza.details[plan.backup.label].notes.get(CONFIG_NOTE, "")
    try:
        check_place(Path(site.data_dir))
        if spec.database is None:
            check_replaceable(Path(site.data_dir))
    except PostgresError as error:
        return Result(str(error), "restore.member", plan=plan)
    try:
        return Result(
            check_space(site, plan, contents, delta=spec.delta, reuses_copy=spec.database is None),
            plan=plan,
            reached=reached,
            stored_config=note,
        )
    except PostgresError as error:
        return Result(str(error), "restore.space", plan=plan)


def _planned(reader: Reader, site: Site, binaries: Binaries, spec: Resolve) -> tuple[Reader, RestorePlan, str]:
    current = spec.listing.forks is not None
    try:
        plan, reached = _located(reader, binaries, spec.target, current=current)
    except GapError as gap:
        if current:
            raise
        time.sleep(_ARRIVAL_S)
        reader = Reader(site, binaries, replace(spec.listing, settled_lsn=gap.lsn), beside=not spec.delta)
        plan, reached = _located(reader, binaries, spec.target, current=current)
        if plan.end_lsn <= gap.lsn:
            raise
    return reader, plan, reached


def _wal(reader: Reader, binaries: Binaries, limit_s: float) -> ArchivedWal:
    wal = ArchivedWal(reader.repository, binaries, limit_s)
    wal.stanza, wal.index = reader.stanza, reader.index
    return wal


def _located(reader: Reader, binaries: Binaries, target: Target, *, current: bool) -> tuple[RestorePlan, str]:
    """Return the plan with the position of its target, and a description of where it ends."""
    plan, listed = reader.plan(target, _LIST_LIMIT_S)
    if plan.target.kind == "latest" and current:
        return plan, ""
    wal = _wal(reader, binaries, math.inf if targets.is_located(plan.target) else _LOCATE_LIMIT_S)
    try:
        target = targets.locate(wal, plan, current=current)
    except TimeoutError:
        return plan, "the target is not located yet; the restore searches the WAL before it changes anything"
    if target.kind == "name":  # with its position, a newer backup may do
        plan = windows.resolve(plan.stanza, replace(target, kind="lsn"), listed.history, listed.catalog)
    last = targets.last_commit(wal, listed.history, target.lsn or plan.end_lsn)
    return replace(plan, target=target), last and f"the last commit restored is of {last}"
