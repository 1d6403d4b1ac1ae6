"""Healthy workloads. Most of them look like an outage in some respect."""

import subprocess

from appliance.postgres.util.binaries import find
from tests.harness.workloads import LOGIN, OK, Caught, listed_in

HEALTHY = []
READ = "SELECT email FROM users WHERE id = 1"
WRITE = "INSERT INTO orders (n) VALUES (1)"
LONG_MIGRATION = "SELECT pg_sleep(3600)"


def healthy(*outcomes, warning=""):
    return listed_in(HEALTHY, *outcomes, code=warning)


@healthy(OK)
def reads_and_writes(app):
    app.clients(2, "BEGIN", READ, WRITE, "COMMIT")


@healthy(OK)
def rollback_after_each_read(app):
    app.clients(2, "BEGIN", READ, "ROLLBACK")


@healthy(OK)
def connection_for_each_request(app):
    app.clients(1, READ, reconnect=True, pause_s=0.5)


@healthy(OK, "55P03")
def schedulers_with_nowait(app):
    take = "SELECT FROM users WHERE id = 1 FOR UPDATE NOWAIT"
    app.clients(4, "BEGIN", take, "SELECT pg_sleep(1)", "COMMIT", pause_s=0.05)


@healthy(OK)
def job_queue_with_skip_locked(app):
    app.clients(3, "BEGIN", "SELECT FROM users LIMIT 1 FOR UPDATE SKIP LOCKED", "SELECT pg_sleep(2)", "COMMIT")


@healthy(OK, "40001")
def serialization_retries(app):
    update = "UPDATE users SET visits = visits + 1 WHERE id = 1"
    app.clients(5, "BEGIN ISOLATION LEVEL SERIALIZABLE", update, "SELECT pg_sleep(0.3)", "COMMIT", pause_s=0.01)


@healthy(OK, "40P01")
def deadlock_retries(app):
    lock = "SELECT FROM users WHERE id = {} FOR UPDATE"
    for first, second in ((1, 2), (2, 1)):
        app.clients(1, "BEGIN", lock.format(first), "SELECT pg_sleep(0.3)", lock.format(second), "COMMIT", pause_s=0.01)


@healthy("23505")
def caught_duplicates(app):
    app.clients(2, "INSERT INTO users (id) VALUES (1)", pause_s=0.05)


@healthy("23503")
def rejected_references(app):
    app.sql("CREATE TABLE posts (author int REFERENCES users)")
    app.clients(1, "INSERT INTO posts VALUES (-1)")


@healthy("P0001")
def validation_in_a_function(app):
    app.clients(1, "DO $$BEGIN RAISE EXCEPTION 'permission denied for this account'; END$$")


@healthy("42P07")
def partition_that_exists_already(app):
    app.clients(1, "CREATE TABLE orders (id int)")


@healthy(OK, "42703")
def one_broken_report_among_requests(app):
    app.clients(3, READ, pause_s=0.05)
    app.clients(1, "SELECT missing FROM users", pause_s=2)


@healthy("42601", warning="transactions.failing")
def nothing_but_typos_of_an_operator(app):
    app.clients(1, "SELCT 1", pause_s=6)


@healthy(OK, "57014")
def rare_timeouts(app):
    app.clients(3, READ, pause_s=0.05)
    app.clients(1, "SET statement_timeout = 100", "SELECT pg_sleep(1)", pause_s=4)


@healthy(OK)
def hot_row(app):
    app.clients(6, "BEGIN", "UPDATE users SET visits = visits + 1 WHERE id = 1", "SELECT pg_sleep(0.1)", "COMMIT")


@healthy(OK)
def deployment_with_advisory_lock(app):
    app.send(LONG_MIGRATION, "SELECT pg_advisory_lock(72707369)")
    for _ in range(4):
        app.send("SELECT pg_advisory_lock(72707369)")
    app.await_waiter()
    app.clients(1, READ)


@healthy(OK)
def deployment_with_transaction_lock(app):
    app.send(LONG_MIGRATION, "BEGIN", "SELECT pg_advisory_xact_lock(5)", "CREATE TABLE added (id int)")
    for _ in range(4):
        app.send("SELECT pg_advisory_xact_lock(5)", "BEGIN")
    app.await_waiter()
    app.clients(1, READ)


@healthy(OK)
def deployment_with_lock_table(app):
    app.sql("CREATE TABLE schema_migrations (version bigint PRIMARY KEY)")
    app.send(LONG_MIGRATION, "BEGIN", "LOCK schema_migrations", "CREATE TABLE added (id int)")
    for _ in range(4):
        app.send("LOCK schema_migrations", "BEGIN")
    app.await_waiter()
    app.clients(1, READ)


@healthy()
def leader_election(app):
    app.open("SELECT pg_advisory_lock(1)")
    for _ in range(4):
        app.send("SELECT pg_advisory_lock(1)")
    app.await_waiter()


@healthy(OK)
def dump_and_index_build(app):
    app.sql("INSERT INTO orders (n) SELECT generate_series(1, 100000)")
    dump = app.enter_context(subprocess.Popen([find().directory / "pg_dump", app.dsn()], stdout=subprocess.PIPE))
    app.callback(dump.kill)
    dump.stdout.read(10_000)  # the rest is not read, so it keeps its snapshot
    app.send("CREATE INDEX CONCURRENTLY ON orders (n)")
    app.await_waiter()
    app.clients(1, WRITE)


@healthy(OK)
def report_on_a_standby(app):
    app.clients(1, "SELECT count(*), pg_sleep(5) FROM users", target="standby")


@healthy(OK, "2200H", warning="sequence.exhausted")
def tickets_that_are_sold_out(app):
    app.sql("CREATE SEQUENCE tickets MAXVALUE 20")
    app.clients(1, "SELECT nextval('tickets')", pause_s=0.1)
    app.clients(2, READ, pause_s=0.05)


@healthy(OK, warning="sequence.exhausted")
def retired_and_cycling_sequences(app):
    app.sql("CREATE SEQUENCE retired MAXVALUE 1000; SELECT setval('retired', 1000)")
    app.sql("CREATE SEQUENCE ring MAXVALUE 10 CYCLE")
    app.clients(1, "SELECT nextval('ring')")


@healthy()
def subscription_disabled_on_purpose(app):
    app.admin("CREATE SUBSCRIPTION paused CONNECTION 'dbname=none' PUBLICATION none WITH (connect = false)")


@healthy(OK)
def two_phase_commits(app):
    app.clients(1, "BEGIN", WRITE, "PREPARE TRANSACTION 'short'", "COMMIT PREPARED 'short'")


@healthy(OK, "23505")
def redelivered_messages(app):
    app.clients(1, "INSERT INTO users (id) VALUES (2)")
    app.clients(1, WRITE, pause_s=4)


@healthy(OK, "55P03", warning="locks.queue")
def migration_that_retries_with_a_lock_timeout(app):
    app.open("BEGIN", READ)
    app.clients(1, "SET lock_timeout = 100", "ALTER TABLE users ADD note text", pause_s=1)
    app.clients(1, READ, pause_s=2)


@healthy(OK, "57014")
def searches_that_the_client_cancels(app):
    app.clients(1, "SELECT pg_cancel_backend(pg_backend_pid()), pg_sleep(1)")
    app.clients(1, READ, pause_s=1)


@healthy(OK, "42P01")
def probe_under_a_savepoint(app):
    app.clients(1, "BEGIN", "SAVEPOINT s", Caught("TABLE plugin"), "ROLLBACK TO s", WRITE, "COMMIT")


@healthy(OK, "42P01", warning="transactions.failing")
def probe_before_each_read(app):
    app.clients(3, Caught("TABLE plugin"), READ, pause_s=0.3)


@healthy("22P02")
def malformed_ids_among_reads(app):
    app.clients(1, *("BEGIN", READ, "ROLLBACK") * 9, "SELECT FROM users WHERE id = 'abc'", pause_s=1)


@healthy(OK, "42501")
def exporter_without_a_privilege(app):
    app.clients(1, "SELECT * FROM pg_ls_waldir()", pause_s=1)
    app.clients(1, WRITE, pause_s=5)


@healthy(OK, "57014", warning="transactions.failing")
def count_with_a_time_budget(app):
    app.clients(1, "SET statement_timeout = 50", Caught("SELECT pg_sleep(1)"), "RESET ALL", READ, pause_s=0.5)


@healthy("23505", "25P02")
def statement_after_a_caught_duplicate(app):
    app.clients(1, "BEGIN", Caught("INSERT INTO users (id) VALUES (2)"), READ)


@healthy(LOGIN)
def role_name_like_an_error(app):
    role = f"a@{app.database} ERROR:  out of memory"
    app.refused_logins(role)
