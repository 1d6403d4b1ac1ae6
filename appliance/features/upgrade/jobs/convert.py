"""Convert the stopped primary's data directory, and pack the bundle before the new server first serves."""

import shutil
from functools import partial

from appliance.cluster.upgrade.values import Built, Bundle
from appliance.features.upgrade.jobs import bundle
from appliance.features.upgrade.jobs.carry import verify_stopped
from appliance.features.upgrade.jobs.pg_upgrade import LOCK_SLOTS_FILE, OWNER_FILE, pg_upgrade
from appliance.features.upgrade.jobs.spec import UpgradeSpec
from appliance.postgres.datadir.control import ControlState, read_control
from appliance.postgres.datadir.incarnation import write_incarnation
from appliance.postgres.jobs.flush import flush
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.upgrade_directory import WorkDirectory
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text
from appliance.postgres.util.parallel import in_parallel


def convert(spec: UpgradeSpec, progress: Progress) -> Built:
    work, source = WorkDirectory(spec.data_dir), verify_stopped(spec, ControlState.SHUT_DOWN)
    slots = int(read_text(work.root / LOCK_SLOTS_FILE) or 0)
    pg_upgrade(spec, work.data_dir, work.new, (work.root / OWNER_FILE).read_text(), progress, lock_slots=slots)
    control = read_control(spec.new, work.new)
    if (control.state, control.timeline) != (ControlState.SHUT_DOWN, 1):
        raise PostgresError(f"pg_upgrade left the new directory {control.state} on timeline {control.timeline}")
    for mark in work.data_dir.glob("pg_replslot/*/*.json"):  # they identify the logical slots (R21)
        if (target := work.new / mark.relative_to(work.data_dir)).parent.is_dir():
            shutil.copy(mark, target)
    write_incarnation(work.new, spec.incarnation)
    progress.phase("packing the catalogs")
    in_parallel((partial(bundle.pack, work.data_dir, work.new, work.bundle), partial(flush, spec.new, work.new)), 2)
    size_bytes = work.bundle.stat().st_size
    packed = Bundle(bundle.digest(work.bundle), size_bytes, control.system_identifier, control.checkpoint_lsn)
    return Built(spec.member, spec.incarnation.id, source, packed)
