"""Archiving and replay against a tuned plain pgBackRest, with S3 at 30 ms. Both sides use the same server and WAL."""

import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from appliance.cluster.backup.values import Target
from appliance.features.backup.host import wal_processes
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.config.settings import server_argv
from appliance.postgres.util.binaries import find
from tests.bench.backup.speed import BATCH_MB, SEED, WAIT_S
from tests.bench.result import Result, alternate, ratio
from tests.harness.places import fresh_directory
from tests.harness.s3 import s3_server
from tests.harness.sweeper import Sweeper
from tests.postgres.instance.archiving import Archiving
from tests.postgres.instance.conftest import Member, as_run_user
from tests.unit.cluster.building import STANZA

GOAL = 0.9
ROUND_TRIP_S = 0.03
_PARAMETERS = {"shared_buffers": "1GB", "max_wal_size": "1GB", "autovacuum": "off"}


def archive(runs: int, megabytes: int) -> Iterator[Result]:
    directory = fresh_directory(on_disk=True)
    sweeper = Sweeper(directory)
    try:
        with s3_server(directory, ROUND_TRIP_S) as s3, as_run_user():
            server = Member("pg1", directory / "pg1", find(), Credentials.generate(), parameters=_PARAMETERS)
            assert server.initialise().ok
            source = Archiving(server, {"repository": {"s3": s3}}, WAIT_S)
            for statement in SEED.replace("seed", "public.seed").replace("filler", "public.filler").split(";"):
                server.monitor.execute(statement, limit_s=WAIT_S)
            source.back_up()
            plain = _plain(source)
            _archive_rate(source, source.command, megabytes)
            sides = [partial(_restore_rate, source, megabytes, each) for each in (None, plain)]
            yield _compared("replay", f"restore with {megabytes} MB of WAL", alternate(sides, runs))
            commands = source.command, f"{' '.join(plain)} --pg1-path={server.data_dir} archive-push %p"
            sides = [partial(_archive_rate, source, each, megabytes) for each in commands]
            yield _compared("archive", f"archiving {megabytes} MB", alternate(sides, runs))
            server.crash()
    finally:
        sweeper.sweep()


def _compared(name: str, what: str, rates: list[list[float]]) -> Result:
    return replace(ratio(name, f"{what} at 30 ms, speed against tuned pgBackRest", *rates, unit="MB/s"), goal=GOAL)


def _plain(source: Archiving) -> list[str]:
    """Follow https://pgbackrest.org/user-guide.html#async-archiving, with as many processes as the node uses."""
    file, lines = source.server.root / "plain.conf", source.site.config_file.read_text().splitlines()
    lines = ["[global]", *(line for line in lines if line.startswith(("repo1-", "compress-", "log-")))]
    lines += (f"{name}-path={source.server.root}/plain-{name}" for name in ("spool", "lock"))
    lines += ("archive-async=y", "archive-get-queue-max=1GB", f"process-max={wal_processes(source.config)}", "")
    file.write_text("\n".join(lines))
    return ["pgbackrest", f"--config={file}", f"--stanza={STANZA}"]


def _archive_rate(source: Archiving, command: str, megabytes: int) -> float:
    source.archive_with("")
    inserts = ["INSERT INTO public.filler SELECT * FROM public.seed"] * max(1, megabytes // BATCH_MB)
    for statement in ("TRUNCATE public.filler", *inserts, "CHECKPOINT"):
        source.server.monitor.execute(statement, limit_s=WAIT_S)
    os.sync()
    began_s = time.monotonic()
    source.drain(command)
    return megabytes / (time.monotonic() - began_s)


def _restore_rate(source: Archiving, megabytes: int, plain: list[str] | None) -> float:
    """Measure until the copy is promoted, shut down and synced. The node's time includes its plan and its checks."""
    server = source.server
    copy = Member("copy", server.root.with_name("copy"), server.binaries, server.credentials, parameters=_PARAMETERS)
    os.sync()
    began_s = time.monotonic()
    if plain is None:
        source.restore(Target())
        source.site.restored_dir.rename(copy.data_dir)
    else:
        subprocess.run([*plain, f"--pg1-path={copy.data_dir}", "restore"], check=True)
        argv = [*server_argv(copy.binaries, copy.data_dir, copy.settings), "--archive_mode=off"]
        with (copy.root / "log").open("wb") as output:  # `start` would remove pgBackRest's restore_command
            copy.process = subprocess.Popen(argv, stdout=output, stderr=output, start_new_session=True)
        while "ready to accept connections" not in (log := copy.log()):
            assert copy.process.poll() is None, log
            assert time.monotonic() < began_s + WAIT_S, log
            time.sleep(0.05)
        copy.stop()
    took_s = time.monotonic() - began_s
    copy.start()
    counts = [each.monitor.execute("SELECT count(*) FROM public.filler", limit_s=WAIT_S) for each in (server, copy)]
    assert counts[0] == counts[1]
    copy.crash()
    shutil.rmtree(copy.root)
    return megabytes / took_s
