"""The child process of a backup job: `python -m appliance.features.backup.task DIRECTORY`."""

import json
import os
import sys
from pathlib import Path
from typing import assert_never

from appliance.cluster.json_values import to_json
from appliance.features.backup import windows
from appliance.features.backup.jobs import specs
from appliance.features.backup.jobs.damage import damage_of, noting_damage
from appliance.features.backup.jobs.listing import Reader
from appliance.features.backup.jobs.specs import Result, Site
from appliance.features.backup.repository import Repository
from appliance.frozen import replace
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.runner import SPEC_FILE, TOLD_FILE
from appliance.postgres.task import exit_job
from appliance.postgres.util.binaries import Binaries, find
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import write_atomically


def main(directory: Path) -> int:
    site, spec = specs.decode((directory / SPEC_FILE).read_text())
    (directory / SPEC_FILE).unlink()  # that of a bootstrap holds passwords
    (directory / specs.RESULT_FILE).unlink(missing_ok=True)
    progress = Progress(directory / TOLD_FILE)
    try:
        result = _perform(site, find(Path(site.bin_dir)), spec, progress)
        write_atomically(directory / specs.RESULT_FILE, json.dumps(to_json(result)))
    except (PostgresError, OSError, ValueError) as error:
        progress.failed(str(error))
        return 1
    progress.done()
    return 0


def _perform(site: Site, binaries: Binaries, spec: specs.Spec, progress: Progress) -> Result:  # noqa: C901
    match spec:
        case specs.ListRepository():
            return _list(site, binaries, spec, progress)
        case specs.Expire():
            from appliance.features.backup.jobs.expire import expire

            return expire(site, binaries, spec, progress)
        case specs.Pin():
            from appliance.features.backup.jobs.expire import pin

            return pin(site, binaries, spec)
        case specs.Verify():
            from appliance.features.backup.jobs.verify import verify

            return verify(site, binaries, spec, progress)
        case specs.TakeBackup():
            from appliance.features.backup.jobs.backup import take_backup

            return take_backup(site, binaries, spec, progress)
        case specs.Install() | specs.CleanUp():
            from appliance.features.backup.jobs.install import clean_up, install

            return install(site, spec) if isinstance(spec, specs.Install) else clean_up(site)
        case specs.Serve():
            argv = Repository(site).server_command(spec)
            return os.execvp(argv[0], argv)  # noqa: S606
        case specs.Resolve():
            from appliance.features.backup.jobs.resolve import resolve

            result = resolve(site, binaries, spec)
            return (
                replace(result, damage=damage_of(site, result.plan)) if result.plan and spec.target.backup else result
            )
        case specs.Drill():
            from appliance.features.backup.jobs.drill import drill

            return drill(site, binaries, spec, progress)
        case specs.Find() | specs.Open() | specs.Dump() | specs.Load():
            return _recover(site, binaries, spec, progress)
        case _:
            return _restore(site, binaries, spec, progress)


def _list(site: Site, binaries: Binaries, spec: specs.ListRepository, progress: Progress) -> Result:
    repository = Repository(site, spec.listing.stanza)
    if spec.create and repository.describe() is None:  # creating takes the lock that a backup needs
        repository.create()
    listed = Reader(site, binaries, spec.listing, progress, verify_s=spec.verify_s).catalog()
    read = (
        "every file was read" if listed.verified else "only some files were read; `appliance backup verify` reads all"
    )
    damage = listed.catalog.damage[-2 * windows.BACKUPS_KEPT :]
    return Result(
        read, catalog=windows.shortened(listed.catalog), damage=damage, pinned=tuple(sorted(listed.stanza.pinned))
    )


def _recover(site: Site, binaries: Binaries, spec: specs.RecoverySpec, progress: Progress) -> Result:
    from appliance.features.backup.recovery import dump, find, load, open_copy

    match spec:
        case specs.Find():
            return find.find(site, binaries, spec, progress)
        case specs.Open():
            with noting_damage(site, spec.plan):
                return open_copy.open_copy(site, binaries, spec, progress)
        case specs.Dump():
            with noting_damage(site, spec.plan):
                return dump.dump(site, binaries, spec, progress)
        case specs.Load():
            return load.load(site, binaries, spec, progress)
        case _:
            assert_never(spec)


def _restore(site: Site, binaries: Binaries, spec: specs.RestoreSpec, progress: Progress) -> Result:
    from appliance.features.backup.jobs import restore, standby

    match spec:
        case specs.Stage():
            with noting_damage(site, spec.plan):
                return restore.stage(site, binaries, spec, progress)
        case specs.CreateStandby():
            return standby.create_standby(site, binaries, spec, progress)
        case specs.CreateFirst():
            return restore.create_first(site, binaries, spec, progress)
        case _:
            assert_never(spec)


if __name__ == "__main__":
    exit_job(main(Path(sys.argv[1])))
