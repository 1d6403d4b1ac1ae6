"""One PostgreSQL with a real pgBackRest repository, on which the backup jobs run without a node."""

import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

from appliance.cluster.json_values import from_json
from appliance.features.backup.jobs import specs
from appliance.features.backup.runtime.context import MODULE
from appliance.postgres.jobs.progress import read_told
from appliance.postgres.jobs.runner import SPEC_FILE, TOLD_FILE, job_mark
from appliance.postgres.util.binaries import find
from appliance.postgres.util.errors import PostgresError
from tests.harness.installation import THIS
from tests.harness.outsider import Outsider, as_postgres
from tests.harness.places import give

STANZA = "shop"
LISTING = specs.Listing(STANZA, 1, ())
ENCRYPTED = "repo1-cipher-type=aes-256-cbc\nrepo1-cipher-pass=tested\n"


class Archiving(Outsider):
    """`calls` lists the jobs' calls of pgBackRest."""

    def __init__(self, parent: Path, *, segment_mb: int = 1, options: str = ENCRYPTED, on: Path | None = None) -> None:
        super().__init__(parent)
        home, self.segment_bytes, program = self.directory, segment_mb << 20, shutil.which("pgbackrest")
        self.data_dir, self.repository, self.job_dir = (on or home) / "data", home / "repository", home / "job"
        self.archive = self.repository / f"archive/{STANZA}/{find().major}-1"
        self.site = specs.Site(
            f"{home}/logged", str(home), str(find().directory), str(self.data_dir), "", str(home), self.port
        )
        (home / "logged").write_text(f'#!/bin/sh\necho "$*" >>{home}/calls\nexec {program} "$@"\n')
        (home / "logged").chmod(0o755)
        self.site.config_file.write_text(
            f"[global]\nrepo1-path={self.repository}\nrepo1-bundle=y\ncompress-type=zst\nprocess-max=2\nexpire-auto=n\n"
            f"start-fast=y\nlock-path={home}/lock\nspool-path={home}/spool\nlog-level-file=off\nlog-timestamp=n\n{options}"
        )
        as_postgres("initdb", "-D", self.data_dir, "-Upostgres", "-EUTF8", "-k", "-N", f"--wal-segsize={segment_mb}")
        push = (
            f"{program} --config={self.site.config_file} --stanza={STANZA} --pg1-path={self.data_dir} archive-push %p"
        )
        self.configure(archive_mode="on", archive_command=push, autovacuum="off", fsync="off", listen_addresses="")
        self.job_dir.mkdir()
        give(self.job_dir)
        self.start()
        self.run(specs.ListRepository(LISTING, create=True))

    def launch(self, spec: specs.Spec) -> subprocess.Popen:
        (self.job_dir / SPEC_FILE).write_text(specs.encode(self.site, spec))
        for file in (self.job_dir / TOLD_FILE, self.directory / "calls"):
            file.unlink(missing_ok=True)
        owner, env = self.job_dir.stat(), {**THIS.environment, **job_mark(self.job_dir)}
        argv = [sys.executable, "-P", "-m", MODULE, self.job_dir]
        return subprocess.Popen(argv, cwd=self.job_dir, env=env, user=owner.st_uid, group=owner.st_gid)

    def result(self) -> specs.Result:
        told = read_told(self.job_dir / TOLD_FILE)
        assert told.ended, told
        if told.error:
            raise PostgresError(told.error)
        return from_json(specs.Result, json.loads((self.job_dir / specs.RESULT_FILE).read_text()))

    def run(self, spec: specs.Spec) -> specs.Result:
        self.launch(spec).wait()
        return self.result()

    def calls(self, word: str) -> list[str]:
        return [line for line in (self.directory / "calls").read_text().splitlines() if word in line]

    def back_up(self, *, full: bool = True) -> str:
        return self.run(specs.TakeBackup(LISTING, str(time.time()), full, 14)).catalog.backups[-1].label

    def flush(self) -> str:
        """Archive a commit, and return its segment."""
        self.sql("SELECT pg_current_xact_id()")
        ((name,),), until_s = self.sql("SELECT pg_walfile_name(pg_switch_wal())"), time.monotonic() + 120
        while not (self.data_dir / f"pg_wal/archive_status/{name}.done").exists():
            assert time.monotonic() < until_s, (self.directory / "log").read_text()
            time.sleep(0.02)
        return name

    def stop(self) -> None:
        as_postgres("pg_ctl", "-D", self.data_dir, "stop")

    def skip_wal(self, count: int) -> None:
        """Continue this many segments later. Files with one byte stand for them."""
        self.flush()
        self.stop()
        last, per_folder = max(self.archive.glob("*/*-*")).name, (1 << 32) // self.segment_bytes
        first = int(last[8:16], 16) * per_folder + int(last[16:24], 16) + 1
        for number in range(first, first + count + 1):
            name = "00000001{:08X}{:08X}".format(*divmod(number, per_folder))
            file = f"{self.archive}/{name[:16]}/{name}-{number:040x}.zst"
            if number == first + count:
                as_postgres("pg_resetwal", "-l", name, self.data_dir)
            elif number == first or number % per_folder == 0:
                (original := Path(file)).parent.mkdir(exist_ok=True)
                give(original.parent)
                original.write_bytes(b"x")
            else:
                os.link(original, file)
        self.start()
