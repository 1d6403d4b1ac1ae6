"""The queries of the activity feature on real PostgreSQL, with pg_blocking_pids() as the reference."""

import time
from contextlib import ExitStack, suppress
from dataclasses import replace

import psycopg
import pytest

from appliance.cluster.activity.policy import ActivityPolicy
from appliance.cluster.records import Order
from appliance.features.activity import catalogs, live, signals, sql
from appliance.features.activity.messages import Signal, TerminateSelected
from appliance.features.activity.rules.locks import CONFLICTS, blocker_trees
from appliance.features.activity.rules.sequences import sequence_alerts, with_use
from appliance.features.activity.sampler import Sampler
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.log.follower import ServerLog
from tests.harness.incidents import ORDERS, Sessions, error_of, pid_of
from tests.lab.host import wait_until

AT_ONCE = ActivityPolicy(lock_wait_s=0.0, old_transaction_s=0.0, prepared_transaction_s=0.0)
SECRET = "hunter2-planted"


@pytest.fixture
def pg(copies):
    pg = copies("one", parameters={"max_prepared_transactions": "5", "max_connections": "30"})
    pg.start()
    pg.sql("CREATE DATABASE shop")
    return pg


@pytest.fixture
def sessions(pg):
    def connect():
        return psycopg.connect(host=str(pg.root), port=pg.port, user="postgres", dbname="shop", autocommit=True)

    with Sessions(connect) as opened:
        opened.open(ORDERS, "INSERT INTO orders (n) VALUES (1)").close()
        yield opened


def monitor(pg):
    return Monitor(pg.root, pg.port)


def await_waiters(pg, count):
    until_s = time.monotonic() + 20
    while pg.monitor.execute("SELECT count(*) FROM pg_locks WHERE waitstart IS NOT NULL") != [[str(count)]]:
        assert time.monotonic() < until_s
        time.sleep(0.01)


def sampled(pg, policy=AT_ONCE):
    sampler = Sampler("pg1", pg.monitor, ServerLog(pg.data_dir, pg.root / "none"), lambda _: None)
    sampler.step(pg.binaries.major, policy, 0)
    return sampler


def fullest(pg):
    return catalogs.read_sequences(pg.monitor, "shop", (), lambda: True).fullest


def present(pg, *, statements=True):
    return live.present_summary("pg1", monitor(pg), pg.binaries.major, sampled(pg), 0, statements=statements)


def test_a_migration_behind_a_reader_is_named_with_every_connection_taken(pg, sessions):
    reader = sessions.open("BEGIN", "SELECT count(*) FROM orders", f"SELECT '{SECRET}'")
    migration = sessions.send("ALTER TABLE orders ADD note text")
    await_waiters(pg, 1)
    for _ in range(5):
        sessions.send("INSERT INTO orders (n) VALUES (1)")
    await_waiters(pg, 6)
    with pytest.raises(psycopg.OperationalError, match="too many clients"):
        [sessions.open() for _ in range(30)]

    summary = present(pg)
    assert [(row.depth, row.sessions, row.blocks, row.lock) for row in summary.blockers] == [
        (0, 1, 6, ""),
        (1, 1, 5, "AccessExclusiveLock on public.orders"),
        (2, 5, 0, "RowExclusiveLock on public.orders"),
    ]
    assert [row.process.pid for row in summary.blockers[:2]] == [reader.info.backend_pid, migration.info.backend_pid]
    assert SECRET in summary.blockers[0].process.statement
    load = sampled(pg).load
    assert SECRET not in str((present(pg, statements=False), load))
    queue = next(alert for alert in load.alerts if alert.code == "locks.queue")
    assert queue.critical
    assert f"terminate {reader.info.backend_pid} " in queue.hint
    assert f"cancel {migration.info.backend_pid} " in queue.hint
    assert "role postgres holds" in load.holders


def test_the_trees_agree_with_postgresql_for_every_pair_of_lock_modes(pg, sessions):
    spelled = {mode: "".join(f" {c}" if c.isupper() else c for c in mode.removesuffix("Lock")) for mode in CONFLICTS}
    holder, waiter = sessions.open(), sessions.open()
    for held, conflicts in CONFLICTS.items():
        holder.execute(f"BEGIN; LOCK orders IN {spelled[held]} MODE")
        for wanted in CONFLICTS:
            waiter.execute("BEGIN")
            try:
                waiter.execute(f"LOCK orders IN {spelled[wanted]} MODE NOWAIT")
                blocked = False
            except psycopg.errors.LockNotAvailable:
                blocked = True
            waiter.execute("ROLLBACK")
            assert blocked == (wanted in conflicts), (held, wanted)
        holder.execute("ROLLBACK")


def test_a_hot_row_leads_to_its_writer_and_not_to_the_other_waiters(pg, sessions):
    writer = sessions.open("BEGIN", "UPDATE orders SET n = 2")
    for count in range(1, 7):
        sessions.send("UPDATE orders SET n = 3")
        await_waiters(pg, count)
    (tree,) = blocker_trees(sql.read_sample(pg.monitor, pg.binaries.major, totals=False))
    assert (tree.root.pid, tree.stuck) == (writer.info.backend_pid, 6)
    for above, below in zip(tree.branches, tree.branches[1:], strict=False):
        blockers = pg.monitor.execute(f"SELECT unnest(pg_blocking_pids({below.session.pid}))")
        assert [str(above.session.pid)] in blockers
    assert {row.lock for row in present(pg).blockers[1:]} == {"a row of public.orders"}


@pytest.mark.parametrize("restarts", [False, True])
def test_a_prepared_transaction_is_named_by_its_id_and_only_live_by_its_name(pg, sessions, restarts):
    sessions.open("BEGIN", "SAVEPOINT s", "UPDATE orders SET n = 2", f"PREPARE TRANSACTION '{SECRET}'")
    if restarts:
        pg.stop()
        pg.start()
        pg.monitor.close()
    sessions.send("ALTER TABLE orders ADD note text")
    await_waiters(pg, 1)
    ((xid,),) = pg.monitor.execute("SELECT transaction FROM pg_prepared_xacts")
    alerts = sampled(pg).load.alerts
    assert [alert.code for alert in alerts if f"prepared transaction {xid} " in alert.message] == [
        "locks.queue",
        "transaction.prepared",
    ]
    assert ("ROLLBACK PREPARED" in alerts[0].hint, SECRET in str(alerts)) == (True, False)
    assert present(pg).blockers[0].process.statement == SECRET


def test_waits_on_purpose_are_shown_but_are_no_finding(pg, sessions):
    sessions.open("SELECT pg_advisory_lock(1)")
    for _ in range(4):
        sessions.send("SELECT pg_advisory_lock(1)")
    sessions.open("BEGIN", "UPDATE orders SET n = 2")
    sessions.send("CREATE INDEX CONCURRENTLY ON orders (n)")
    await_waiters(pg, 5)
    sessions.send("VACUUM orders")
    await_waiters(pg, 6)
    load = sampled(pg).load
    assert ([alert.code for alert in load.alerts if alert.code == "locks.queue"], load.lock_waiters) == ([], 0)
    assert sorted(row.blocks for row in present(pg).blockers if not row.depth) == [2, 4]


WORK = "SELECT pg_sleep(60)"
XACT_LOCK = "SELECT pg_advisory_xact_lock(1)"
SESSION_LOCK = "SELECT pg_advisory_lock(1)"
DDL = "ALTER TABLE orders ADD note text"
UPDATE = "UPDATE orders SET n = 3"
LOCK_HISTORY = "SELECT * FROM flyway_schema_history FOR UPDATE"
LOCK_STATE = "SELECT * FROM state FOR UPDATE"
QUEUES = {
    # the holder's statements, the last of which may still run; the waiters' statement; the finding
    "an advisory lock, while the migration runs": ([XACT_LOCK, WORK], XACT_LOCK, None),
    "an advisory lock, between two steps": ([XACT_LOCK, DDL, "SELECT 1"], XACT_LOCK, None),
    "a leader whose driver began a transaction": ([SESSION_LOCK], SESSION_LOCK, "degraded"),
    "the history's table": (["LOCK flyway_schema_history", WORK], "LOCK flyway_schema_history", None),
    "the history's row, held by a second connection": ([LOCK_HISTORY], LOCK_HISTORY, None),
    "any row, held by a migration": ([LOCK_STATE, DDL, WORK], LOCK_STATE, None),
    "any row, held by a session that works": ([LOCK_STATE, WORK], LOCK_STATE, "wait"),
    "any table, held by a session that works": (["LOCK state", WORK], "LOCK state", "wait"),
    "the same DDL": ([DDL, WORK], DDL, None),
    "the same new table": (["CREATE TABLE t ()", WORK], "CREATE TABLE IF NOT EXISTS t ()", None),
    "DDL behind a report": (["SELECT FROM orders", WORK], DDL, None),
    "DDL behind a forgotten transaction": (["SELECT FROM orders"], DDL, "degraded"),
    "requests behind a migration": ([LOCK_HISTORY, DDL, WORK], "SELECT * FROM orders FOR UPDATE", "critical"),
    "requests behind a backfill": (["ALTER TABLE state ADD m int", UPDATE, WORK], UPDATE, "critical"),
    "requests behind a forgotten advisory lock": ([XACT_LOCK], XACT_LOCK, "critical"),
    "requests behind a forgotten row": ([LOCK_STATE], LOCK_STATE, "critical"),
    "requests behind a forgotten table lock": (["LOCK state"], "LOCK state", "critical"),
}


@pytest.mark.parametrize(("held", "waiting", "expected"), QUEUES.values(), ids=QUEUES)
def test_a_deployment_is_told_from_an_outage(pg, sessions, held, waiting, expected):
    sessions.open("CREATE TABLE state AS SELECT 1 AS n", "CREATE TABLE flyway_schema_history AS SELECT 1 AS n")
    if held[-1] == WORK:
        sessions.send(WORK, "BEGIN", *held[:-1])
        await_wait(pg, "PgSleep")
    else:
        sessions.open("BEGIN", *held)
    for _ in range(4):
        sessions.send(waiting, "BEGIN")
    await_waiters(pg, 4)
    found = [alert for alert in sampled(pg).load.alerts if alert.code == "locks.queue"]
    outcomes = {None: [], "wait": [(False, False)], "degraded": [(False, True)], "critical": [(True, True)]}
    assert [(alert.critical, "activity terminate" in alert.hint) for alert in found] == outcomes[expected]
    assert all(("activity terminate" in alert.hint) == bool(alert.terminate) for alert in found)


def test_a_migration_in_a_second_connection_explains_an_idle_holder(pg, sessions):
    sessions.open("BEGIN", XACT_LOCK)
    sessions.send("CREATE TABLE slow AS SELECT pg_sleep(60)::text")
    await_wait(pg, "PgSleep")
    for _ in range(4):
        sessions.send(XACT_LOCK)
    await_waiters(pg, 4)
    assert [alert for alert in sampled(pg).load.alerts if alert.code == "locks.queue"] == []


def test_an_exempted_database_has_no_finding_and_no_metric(pg, sessions):
    sessions.open("BEGIN", UPDATE, "PREPARE TRANSACTION 'x'")
    sessions.send(UPDATE)
    await_waiters(pg, 1)
    assert sampled(pg).load.lock_waiters == 1
    load = sampled(pg, replace(AT_ONCE, exempt_databases=("shop",))).load
    assert (load.alerts, load.lock_waiters) == ((), 0)


@pytest.mark.parametrize(
    ("statements", "column", "limit", "exhausted"),
    [
        (["SELECT setval('orders_id_seq', 2146000000)"], "public.orders.id", 2**31 - 1, False),
        (
            ["ALTER SEQUENCE orders_id_seq AS bigint", "SELECT setval('orders_id_seq', 2147483647)"],
            "public.orders.id",
            2**31 - 1,
            True,
        ),
        (
            [
                "CREATE SEQUENCE s",
                "CREATE DOMAIN d AS int2",
                "CREATE TABLE t (i d DEFAULT nextval('s'))",
                "SELECT setval('s', 32000)",
            ],
            "public.t.i",
            32767,
            False,
        ),
        (
            [
                "CREATE TABLE t (id int8 PRIMARY KEY GENERATED ALWAYS AS IDENTITY)",
                "CREATE TABLE u (t int REFERENCES t)",
                "SELECT setval('t_id_seq', 3e9::int8)",
            ],
            "public.u.t",
            2**31 - 1,
            True,
        ),
        (
            [
                "CREATE SEQUENCE s INCREMENT -1",
                "CREATE TABLE t (i int DEFAULT nextval('s'))",
                "SELECT setval('s', -2146000000)",
            ],
            "public.t.i",
            -(2**31),
            False,
        ),
        (
            ["CREATE TABLE t (i int GENERATED ALWAYS AS IDENTITY (START 2146000000))", "INSERT INTO t DEFAULT VALUES"],
            "public.t.i",
            2**31 - 1,
            False,
        ),
        (["CREATE SEQUENCE s MAXVALUE 100", "SELECT setval('s', 95)"], "", 100, False),
        (
            [
                "CREATE TABLE t (tenant int2, id bigserial, PRIMARY KEY (tenant, id))",
                "CREATE TABLE u (t int8, tenant int2, UNIQUE (t, tenant), FOREIGN KEY (tenant, t) REFERENCES t)",
                "CREATE TABLE v (tenant int2, u int, FOREIGN KEY (u, tenant) REFERENCES u (t, tenant))",
                "ALTER TABLE t ADD FOREIGN KEY (id, tenant) REFERENCES u (t, tenant)",
                "SELECT setval('t_id_seq', 2110000000)",
            ],
            "public.v.u",
            2**31 - 1,
            False,
        ),
        (
            [
                "CREATE TABLE t (id int8 GENERATED ALWAYS AS IDENTITY (CACHE 100) PRIMARY KEY) PARTITION BY RANGE (id)",
                "CREATE TABLE part PARTITION OF t DEFAULT",
                "CREATE TABLE u (part int REFERENCES part)",
                "SELECT setval('t_id_seq', 2110000000)",
            ],
            "public.u.part",
            2**31 - 1,
            False,
        ),
        (
            [
                "CREATE SEQUENCE s",
                "CREATE DOMAIN d AS numeric(8, 2)",
                "CREATE DOMAIN e AS d",
                "CREATE TABLE t (i e DEFAULT nextval('s'), j numeric DEFAULT nextval('s'))",
                "ALTER TABLE t ADD k numeric(40) DEFAULT nextval('s')",
                "SELECT setval('s', 990000)",
            ],
            "public.t.i",
            999999,
            False,
        ),
        (
            [
                "CREATE SEQUENCE s INCREMENT -1 CYCLE",
                "CREATE TABLE t (i int2 DEFAULT nextval('s'))",
                "SELECT setval('s', -32000)",
            ],
            "public.t.i",
            -32768,
            False,
        ),
    ],
)
def test_a_sequence_ends_with_its_narrowest_column(pg, sessions, statements, column, limit, exhausted):
    sessions.open(*statements)
    found = max(fullest(pg))
    assert (found.column, found.limit, found.exhausted) == (column, limit, exhausted)
    (alert,) = sequence_alerts([found], ActivityPolicy())
    assert alert.code == ("sequence.exhausted" if exhausted else "sequence.near_limit")


@pytest.mark.parametrize(
    ("before", "statement", "critical"),
    [
        ("SELECT setval('orders_id_seq', 2147483647)", "INSERT INTO orders (n) VALUES (1)", True),
        ("SELECT setval('orders_id_seq', 2147483646)", "INSERT INTO orders (n) VALUES (1)", True),
        ("SELECT setval('orders_id_seq', 2147483647)", "SELECT count(*) FROM orders", False),
        ("CREATE SEQUENCE s MAXVALUE 5; SELECT setval('s', 5)", "SELECT nextval('s')", False),
        (
            "CREATE SEQUENCE s MAXVALUE 11; CREATE TABLE t (i int DEFAULT nextval('s')); SELECT nextval('s')",
            "INSERT INTO t DEFAULT VALUES",
            False,
        ),
    ],
    ids=["inserts fail", "it has just ended", "abandoned", "tickets are sold out", "used up as planned"],
)
def test_an_exhausted_sequence_is_critical_only_while_it_is_needed(pg, sessions, before, statement, critical):
    def run(*statements):
        """A backend reports its statistics before it leaves pg_stat_activity."""
        with sessions.open() as connection:
            for each in statements:
                with suppress(psycopg.errors.SequenceGeneratorLimitExceeded):
                    connection.execute(each)
        busy = "SELECT 1 FROM pg_stat_activity WHERE datname = 'shop'"
        wait_until(lambda: not pg.monitor.execute(busy), 20, "the sessions have ended")

    run(before)
    first = list(with_use(fullest(pg), (), 0.0))
    run(*[statement] * 10)
    (alert,) = sequence_alerts(with_use(fullest(pg), first, 20.0), ActivityPolicy())
    assert (alert.code, alert.critical) == ("sequence.exhausted", critical)


def test_an_exempted_sequence_is_not_read_and_a_wrong_name_is_reported(pg, sessions):
    sessions.open(
        'CREATE SCHEMA "a.b"', 'CREATE SEQUENCE "a.b"."S""é" MAXVALUE 2', """SELECT setval('"a.b"."S""é"', 2)"""
    )
    name, wrong = ("shop", "a.b", 'S"é'), [("shop", "public", "orders"), ("shop", "none", "s")]
    assert max(fullest(pg)).name == name
    found = catalogs.read_sequences(pg.monitor, "shop", [name, *wrong, ("other", "public", "s")], lambda: True)
    assert ([each.sequence for each in found.fullest], found.missing) == (["public.orders_id_seq"], wrong)


def test_unusual_sequences_hide_no_other(pg, sessions):
    many = "DO $$ BEGIN FOR i IN 1..450 LOOP EXECUTE format('CREATE SEQUENCE s%s MAXVALUE 100', i); END LOOP; END $$"
    sessions.open("CREATE SEQUENCE c MAXVALUE 10 CYCLE", "SELECT setval('c', 10)", many, "SELECT setval('s450', 60)")
    sessions.open("CREATE TEMPORARY SEQUENCE t MAXVALUE 10", "SELECT setval('t', 10)")
    sessions.open("BEGIN", "ALTER SEQUENCE orders_id_seq RESTART")
    sessions.open("CREATE SEQUENCE r START 40000", "CREATE TABLE jobs (n int2 DEFAULT nextval('r') % 16)")
    sessions.open("INSERT INTO jobs DEFAULT VALUES", "SELECT setval('s449', 100)")
    used = [each for each in fullest(pg) if each.share]
    assert [(each.sequence, each.exhausted) for each in used] == [("public.s450", False), ("public.s449", True)]


def test_logins_that_wait_for_a_catalog_are_a_queue(pg, sessions):
    holder = sessions.open("BEGIN", "LOCK pg_class")
    login = psycopg.pq.PGconn.connect_start(pg.monitor.conninfo(dbname="shop").encode())
    sessions.callback(login.finish)
    while login.connect_poll() == psycopg.pq.PollingStatus.WRITING:
        pass
    await_waiters(pg, 1)
    (alert,) = (each for each in sampled(pg).load.alerts if each.code == "locks.queue")
    assert all(part in alert.message for part in (f"process {holder.info.backend_pid} ", "shop", "system catalog 1259"))


def signalled(pg, pid, *, terminate, began=None, dry_run=False):
    return signals.signal(monitor(pg), "pg1", Signal(pid, terminate, began, dry_run, Order()))


def test_a_signal_reaches_only_the_transaction_that_was_meant(pg, sessions):
    pid = pid_of(holder := sessions.open("BEGIN", "LOCK orders"))
    waiter = sessions.send("SELECT * FROM orders")
    await_waiters(pg, 1)
    began = signalled(pg, pid, terminate=True, dry_run=True).process.began
    ((checkpointer,),) = pg.monitor.execute("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
    ((own,),) = pg.monitor.execute("SELECT pg_backend_pid()")
    assert signalled(pg, pid, terminate=True, began=began - 1).code == "session.changed"
    assert signalled(pg, pid, terminate=False).code == "session.idle"
    assert signalled(pg, 2**31 - 1, terminate=True).code == "session.unknown"
    assert {signalled(pg, int(each), terminate=True).code for each in (checkpointer, own)} == {"session.protected"}
    assert pid_of(holder) == pid

    assert signalled(pg, waiter.info.backend_pid, terminate=False).code == ""
    assert "canceling statement" in error_of(waiter)
    assert signalled(pg, pid, terminate=True, began=began).code == ""
    assert pg.monitor.execute(f"SELECT FROM pg_stat_activity WHERE pid = {pid}") == []


def test_a_commit_that_waits_for_a_standby_is_not_signalled(pg, sessions):
    """A cancel would acknowledge it without a standby."""
    pg.sql("ALTER SYSTEM SET synchronous_standby_names = 'missing'")
    pg.sql("SELECT pg_reload_conf()")
    time.sleep(0.5)
    writer = sessions.send("SELECT pg_sleep(60)", "BEGIN", "INSERT INTO orders (n) VALUES (1)").info.backend_pid
    time.sleep(0.2)
    assert signalled(pg, writer, terminate=False).code == "session.committing"
    assert signalled(pg, writer, terminate=True).code == ""
    pid = sessions.send("INSERT INTO orders (n) VALUES (1)").info.backend_pid
    until_s = time.monotonic() + 20
    while not pg.monitor.execute("SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'"):
        assert time.monotonic() < until_s
    assert {signalled(pg, pid, terminate=each).code for each in (False, True)} == {"session.committing"}


def selected(pg, *, user="", database="", query_id="", confirmed=None, dry_run=False):
    asked = TerminateSelected(user, database, query_id, confirmed, dry_run, Order())
    return signals.terminate_selected(monitor(pg), "pg1", asked)


def pids(processes):
    return {each.pid for each in processes}


@pytest.fixture
def connect(copies):
    pg = copies("roles", parameters={"compute_query_id": "on"})
    pg.settings = replace(
        pg.settings, hba=("host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust")
    )
    pg.start()
    for statement in ("CREATE DATABASE shop", """CREATE ROLE "a'b" LOGIN REPLICATION""", "CREATE ROLE other LOGIN"):
        pg.sql(statement)
    with ExitStack() as stack:

        def opened(user, query="", dbname="shop", host="127.0.0.1", **options):
            connection = psycopg.connect(host=host, port=pg.port, user=user, dbname=dbname, autocommit=True, **options)
            stack.callback(connection.close)
            if query:
                connection.pgconn.send_query(query.encode())
            return connection.info.backend_pid

        opened.pg = pg
        yield opened


def await_wait(pg, event):
    query = f"SELECT pid, query_id FROM pg_stat_activity WHERE wait_event = '{event}'"
    wait_until(lambda: pg.monitor.execute(query), 20, f"a session waits for {event}")
    return pg.monitor.execute(query)


def test_a_selection_ends_only_the_confirmed_client_sessions(connect):
    pg = connect.pg
    meant = {connect("a'b"), connect("a'b", "BEGIN")}
    others = {connect("other"), connect("a'b", dbname="postgres")}
    own = {
        connect("postgres", host=str(pg.root), application_name="pgBackRest"),
        connect("a'b", replication="database"),
    }
    assert not pids(selected(pg, database="shop", dry_run=True).processes) & own
    assert selected(pg, user="postgres").code == selected(pg, user="a%").code == selected(pg).code == "session.unknown"

    found = selected(pg, user="a'b", database="shop", dry_run=True)
    assert pids(found.processes) == meant
    others.add(later := connect("a'b"))
    assert selected(pg, user="a'b", confirmed=(f"{later}:1",)).code == "session.changed", "its PID was reused"
    assert selected(pg, user="a'b", confirmed=()).code == "session.changed"
    done = selected(pg, user="a'b", database="shop", confirmed=found.sessions)
    assert (done.code, pids(done.processes)) == ("", meant)
    left = {int(pid) for (pid,) in pg.monitor.execute("SELECT pid FROM pg_stat_activity")}
    assert left & (meant | others | own) == others | own


def test_a_query_id_selects_only_the_sessions_that_run_it(connect):
    connect("other", "SELECT pg_sleep(0.0)")
    running = connect("other", "SELECT pg_sleep(60.0)")
    time.sleep(0.2)
    ((_, query_id),) = await_wait(connect.pg, "PgSleep")
    assert len(connect.pg.monitor.execute(f"SELECT FROM pg_stat_activity WHERE query_id = {query_id}")) == 2
    assert pids(selected(connect.pg, query_id=query_id).processes) == {running}


def test_a_selection_spares_a_commit_that_waits_for_a_standby(connect):
    pg = connect.pg
    pg.sql("ALTER SYSTEM SET synchronous_standby_names = 'missing'")
    pg.sql("SELECT pg_reload_conf()")
    time.sleep(0.5)
    idle, committing = connect("other"), connect("other", "SELECT lo_create(0)")
    await_wait(pg, "SyncRep")
    done = selected(pg, user="other")
    assert (pids(done.processes), pids(done.spared)) == ({idle}, {committing})
    assert selected(pg, user="other").code == "session.committing"


def test_text_of_another_encoding_does_not_stop_the_sampling(pg, sessions):
    pg.sql("CREATE DATABASE latin ENCODING LATIN1 LOCALE 'C' TEMPLATE template0")
    with psycopg.connect(host=str(pg.root), port=pg.port, user="postgres", dbname="latin") as connection:
        connection.execute("SELECT 'é'")
        assert any(group.statement.startswith("SELECT '") for group in present(pg).groups)
