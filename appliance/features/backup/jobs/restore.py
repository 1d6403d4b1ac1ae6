"""The jobs that restore a backup: for the whole cluster, a standby and a new cluster."""

import json
import time
from pathlib import Path

from appliance.cluster.backup.values import Staged
from appliance.cluster.json_values import from_json, to_json
from appliance.cluster.values import Position
from appliance.features.backup.jobs.detach import detach
from appliance.features.backup.jobs.files import located, restore_files
from appliance.features.backup.jobs.install import STAGED_FILE, remove_copy
from appliance.features.backup.jobs.proof import prove
from appliance.features.backup.jobs.resume import read_record, write_record
from appliance.features.backup.jobs.specs import (
    CreateFirst,
    Result,
    Site,
    Stage,
)
from appliance.features.backup.recovery.open_copy import take_open_copy
from appliance.frozen import replace
from appliance.postgres.datadir.control import read_control
from appliance.postgres.datadir.incarnation import write_incarnation
from appliance.postgres.datadir.swap import install_copy
from appliance.postgres.jobs import specs as bootstrap
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.files import read_text, write_atomically
from appliance.postgres.util.stall import Stall
from appliance.postgres.util.subprocesses import run


def _recover(
    site: Site, binaries: Binaries, spec: Stage | CreateFirst, place: Path, progress: Progress
) -> tuple[Path, Position, str]:
    """Restore, replay and prove an unfinished copy for `place`. Return it, its fork, and what it contains."""
    plan = located(site, binaries, spec.plan, progress)
    timeline, delta = (spec.timeline, spec.delta) if isinstance(spec, Stage) else (plan.timeline + 1, False)
    replay = restore_files(site, binaries, plan, place, progress, delta=delta, timeline=timeline)
    record = read_record(place)
    assert record is not None
    with replay.restarted() if record.step == "promoted" else replay.promoted(timeline):
        reached = record.reached or replay.last_commit()
        if record.restarts and plan.backup.label in reached:  # an earlier attempt may have replayed it
            reached = "the last commit restored precedes the point at which the restore continued"
        write_record(place, replace(record, step="promoted", reached=reached))
        notes = prove(replay, allow_damage=spec.allow_damage)
        notes = detach(replay.server) + notes
    return replay.copy, replay.fork(timeline), "; ".join([reached, *notes])


def stage(site: Site, binaries: Binaries, spec: Stage, progress: Progress) -> Result:
    """Restore beside the data directory. A finished copy is never redone: the log may already refer to it (R19)."""
    place, began_s = site.restored_dir, time.monotonic()
    noted = json.loads(read_text(place / STAGED_FILE) or "{}")
    if noted.get("operation") == spec.operation:
        return Result(staged=from_json(Staged, noted["staged"]), reached=noted.get("reached", ""))
    remove_copy(site.drill_dir)  # of a task that this restore has cancelled
    if place.exists() and (not noted or spec.delta):  # otherwise the files of an earlier restore are reused
        remove_copy(place)
    copy, fork, reached = take_open_copy(site, binaries, spec, progress) or _recover(
        site, binaries, spec, place, progress
    )
    _sync(binaries, copy, progress)
    staged = Staged(spec.incarnation.id, Position(spec.timeline, read_control(binaries, copy).checkpoint_lsn), fork)
    write_incarnation(copy, spec.incarnation)
    noted = {"operation": spec.operation, "staged": to_json(staged), "reached": reached}
    write_atomically(copy / STAGED_FILE, json.dumps(noted))
    install_copy(place)
    return Result(seconds=time.monotonic() - began_s, staged=staged, reached=reached)


def create_first(site: Site, binaries: Binaries, spec: CreateFirst, progress: Progress) -> Result:
    from appliance.postgres.jobs.initdb import initialise

    def fill(data_dir: Path) -> str:
        return _recover(site, binaries, spec, data_dir, progress)[2]

    first = bootstrap.decode(spec.initialise)
    assert isinstance(first, bootstrap.Initialise)
    plan = replace(spec.plan, end_lsn=0) if spec.plan.target.lsn else spec.plan  # later WAL does not move a target
    initialise(replace(first, restore=(site.program,)), progress, fill, json.dumps([to_json(plan), spec.allow_damage]))
    return Result()


def _sync(binaries: Binaries, copy: Path, progress: Progress) -> None:
    progress.phase("syncing")
    run([binaries.tool("initdb"), "--sync-only", "-D", str(copy)], limit_s=Stall())
