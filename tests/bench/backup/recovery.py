"""`backup find`, `open` and `extract` against pg_waldump and plain pgBackRest, with ten equal databases."""

import os
import shutil
import subprocess
import time
from functools import partial

import psycopg

from appliance.postgres.util.binaries import find
from tests.bench.backup.speed import LIMIT, WAIT_S, _backup_s, _quiet
from tests.bench.result import Result, alternate, ratio
from tests.harness import backups
from tests.harness.cluster import Cluster
from tests.harness.memory import command_peak_mib
from tests.harness.outsider import Outsider, as_postgres

MEMORY_MIB = 150
ROWS_PER_MB = 7400
_FILL = "CREATE TABLE t AS SELECT n, repeat(md5(n::text), 3) FROM generate_series(1, {}) n"


def recovery(runs, megabytes):
    with Cluster(1, on_disk=True) as cluster:
        backups.with_backups(cluster)
        node, rows, peaks = backups.up(cluster), megabytes * ROWS_PER_MB // 10, {}
        command, empty = partial(_command_s, cluster, node, peaks), backups.backups(node)["backups"][0]["label"]
        for number in range(10):
            node.order(f"CREATE DATABASE d{number}")
            _write(cluster, node, f"d{number}", _FILL.format(rows))
            if number == 0:
                command("find, a tenth of the WAL", "find")
        sides = (partial(command, "find", "find"), partial(_waldump_s, _downloaded(cluster, node)))
        yield ratio("find", "backup find, against pg_waldump on downloaded files", *alternate(sides, runs), limit=1.5)

        _backup_s(cluster, node)
        _write(cluster, node, "app", _FILL.format(rows))
        lsn = node.order("SELECT pg_current_wal_lsn()::text")[0][0]
        _write(cluster, node, "app", "DROP TABLE t")
        sides = (partial(command, "open", "open", "--to-lsn", lsn), partial(_plain_open_s, cluster, node, lsn, rows))
        yield ratio(
            "open", "backup open, against pgbackrest restore and recovery", *alternate(sides, runs), limit=LIMIT
        )

        words = ("extract", "--to-lsn", lsn, "--database", "d3", "--table", "t", "--file")
        seconds = command("extract", *words, str(cluster.directory / "first.dump"))
        yield Result("extract", node.get("operations")["operations"][-1]["message"], "s", (seconds,))
        command("open, ten times the WAL", "open", "--to-lsn", lsn, "--backup", empty, close=False)
        command("extract from that copy", *words, str(cluster.directory / "second.dump"))
        for what, mib in peaks.items():
            yield Result("memory", f"{what}: peak of the command and its job", "MiB", (mib,), limit=MEMORY_MIB)


def _write(cluster, node, database, statement):
    node.order(statement, database)
    if statement.startswith("CREATE"):  # it would run during a measurement
        node.order("ALTER TABLE t SET (autovacuum_enabled = off)", database)
    segment = backups.switch_wal(node)
    cluster.wait_until(
        lambda: backups.stored(cluster.directory / "repository", segment), WAIT_S, "WAL is archived", 0.5
    )


def _command_s(cluster, node, peaks, what, *words, close=True):
    began_s, process = _quiet(cluster, node), node.begin("backup", *words)
    peaks[what] = max(peaks.get(what, 0), command_peak_mib(node, process, "backup/task"))
    took_s, output = time.time() - began_s, process.communicate()
    assert process.returncode == 0, output
    if words[0] == "open" and close:
        backups.run(node, "backup", "close")
        cluster.wait_until(lambda: not list(node.directory.glob("data.open*")), WAIT_S, "the copy is removed")
    return took_s


def _downloaded(cluster, node):
    place, view = backups.new_repository(cluster, "wal"), backups.backups(node)
    for name in (file.name[:24] for file in cluster.directory.glob("repository/archive/*/*/*/*.zst")):
        options = (f"--stanza={view['stanza']}", f"--pg1-path={node.data_dir}")
        backups.pgbackrest(node, "archive-get", *options, name, str(place / name))
    return sorted(place.iterdir())


def _waldump_s(files):
    os.sync()
    began_s = time.time()
    subprocess.run([find().tool("pg_waldump"), files[0], files[-1]], stdout=subprocess.DEVNULL, check=True)
    return time.time() - began_s


def _plain_open_s(cluster, node, lsn, rows):
    with Outsider(cluster.directory) as server:
        stanza, began_s, log = backups.backups(node)["stanza"], _quiet(cluster, node), server.directory / "log"
        options = (f"--pg1-path={server.data_dir}", "--archive-mode=off", "--type=lsn", "--target-exclusive")
        backups.pgbackrest(node, "restore", f"--stanza={stanza}", *options, f"--target={lsn}")
        (server.data_dir / "appliance.conf").write_text("")
        (hba := server.directory / "hba.conf").write_text("local all all trust\n")
        options = f"-p {server.port} -k {server.directory} -c hba_file={hba} -c listen_addresses= -c max_wal_senders=32"
        pg_ctl = partial(as_postgres, "pg_ctl", "-D", server.data_dir, "-l", log)
        pg_ctl("-o", f"{options} -c shared_buffers=128MB", "--no-wait", "start")
        cluster.wait_until(lambda: "pausing at the end" in log.read_text(), 120, "recovery has paused")
        took_s = time.time() - began_s
        with psycopg.connect(host=str(server.directory), port=server.port, user="postgres", dbname="app") as copy:
            assert copy.execute("SELECT count(*) FROM t").fetchone() == (rows,)
        pg_ctl("--mode=immediate", "stop")
    shutil.rmtree(server.directory)
    return took_s
