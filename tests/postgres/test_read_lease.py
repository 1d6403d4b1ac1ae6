"""A real PostgreSQL under a real guard: statements wait while the read lease has expired (R9a)."""

import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict

import psycopg
import pytest

from appliance.guard.client import Deadline
from appliance.postgres.config import modules
from appliance.postgres.util.binaries import find
from tests.harness import commit_wait as built
from tests.harness.guard import BINARIES, HALF_MARGIN_S, bench_on, make_template, now_s, wait_until

WAITING = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Extension'"


@pytest.fixture(scope="module")
def template():
    data_dir = make_template()
    yield data_dir
    shutil.rmtree(data_dir.parent)


@pytest.fixture
def bench(template):
    built.build_all([BINARIES])
    module = modules.module_path(modules.COMMIT_WAIT, find(BINARIES).major, built.DIRECTORY)
    with bench_on(template) as bench:
        bench.launch(deadline(60), preload=module)
        with bench.connect() as setup:
            setup.execute("CREATE TABLE rows AS SELECT 1 AS n; CREATE ROLE app LOGIN; GRANT ALL ON rows TO app")
        yield bench


def deadline(reads_s, lease_s=60):
    return Deadline(5, now_s() + lease_s, HALF_MARGIN_S, now_s() + reads_s)


def grant(bench, value):
    bench.node("set_deadline", deadline=value and asdict(value))


def connect(bench, user="postgres", name="", **more):
    target = {"host": str(bench.root), "user": user, "dbname": "postgres", "application_name": name}
    return psycopg.connect(**target, **more, autocommit=True)


def await_waiting(bench, count):
    with connect(bench, name="appliance") as node:
        wait_until(lambda: node.execute(WAITING).fetchone() == (count,))


def copy_out(client):
    with client.cursor().copy("COPY rows TO STDOUT") as copy:
        return list(copy.rows())


@pytest.mark.gate("R9a")
@pytest.mark.parametrize("ends", ["renewal", "pause"])
def test_every_kind_of_read_waits_and_then_succeeds(bench, ends):
    prepared = connect(bench)
    prepared.execute("PREPARE counted AS SELECT count(*) FROM rows")
    reads = [
        (connect(bench), lambda client: client.execute("TABLE rows").fetchall(), [(1,)]),
        (connect(bench), copy_out, [("1",)]),
        (prepared, lambda client: client.execute("EXECUTE counted").fetchall(), [(1,)]),
        (connect(bench), lambda client: client.execute("UPDATE rows SET n = 2 WHERE false").rowcount, 0),
        (connect(bench, name="appliance-inventory"), lambda client: client.execute("TABLE rows").fetchall(), [(1,)]),
        (connect(bench, replication="database"), lambda client: client.pgconn.exec_(b"TABLE rows").ntuples, 1),
        (connect(bench, "app", "appliance"), lambda client: client.execute("TABLE rows").fetchall(), [(1,)]),
    ]
    grant(bench, deadline(-1))
    with ThreadPoolExecutor(len(reads)) as pool:
        running = [pool.submit(read, client) for client, read, _ in reads]
        try:
            await_waiting(bench, len(reads))
        finally:
            grant(bench, deadline(60) if ends == "renewal" else None)
        assert [each.result(10) for each in running] == [expected for *_, expected in reads]
    for client, *_ in reads:
        client.close()


def test_a_timeout_ends_the_wait_and_the_transaction_can_be_rolled_back(bench):
    grant(bench, deadline(-1))
    with connect(bench) as client:
        client.execute("BEGIN")
        client.execute("SET LOCAL statement_timeout = '100ms'")
        with pytest.raises(psycopg.errors.QueryCanceled):
            client.execute("TABLE rows")
        assert client.execute("ROLLBACK").statusmessage == "ROLLBACK"


def test_a_fence_ends_the_wait_without_an_answer(bench):
    with connect(bench) as client:
        grant(bench, deadline(-1, lease_s=0.5))
        with pytest.raises(psycopg.OperationalError):
            client.execute("TABLE rows")
    assert bench.fence()["epoch"] == 5


def test_a_fast_path_call_waits(bench):
    with connect(bench) as client:
        (oid,) = client.execute("SELECT lo_from_bytea(0, 'text')").fetchone()
    export = [BINARIES / "psql", "-X", "-h", bench.root, "-U", "postgres", "-qAt"]
    with subprocess.Popen(export, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:
        # libpq looks up the functions once, with a statement.
        psql.stdin.write(f"\\lo_export {oid} {bench.root}/first\n\\echo ready\n")
        psql.stdin.flush()
        assert psql.stdout.readline() == "ready\n"
        grant(bench, deadline(-1))
        psql.stdin.write(f"\\lo_export {oid} {bench.root}/second\n")
        psql.stdin.close()
        try:
            await_waiting(bench, 1)
            assert not (bench.root / "second").exists()
        finally:
            grant(bench, deadline(60))
    assert (bench.root / "second").read_text() == "text"
