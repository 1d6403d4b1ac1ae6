"""Outages of an application on a healthy cluster, with the finding that must name each."""

from tests.harness.workloads import LOGIN, Caught, listed_in
from tests.nodes.activity.healthy import READ, WRITE

OUTAGES = []
FAILING = "transactions.failing"
QUEUE = "locks.queue"
REJECTED = "transactions.rejected"
"""This is only advice, because healthy applications cause the same errors."""


def outage(code, *outcomes):
    return listed_in(OUTAGES, *outcomes, code=code)


@outage(FAILING, "42703")
def dropped_column(app):
    app.sql("ALTER TABLE users DROP email")
    app.clients(4, READ)


@outage(QUEUE)
def migration_behind_open_transaction(app):
    app.open("BEGIN", READ)
    app.send("ALTER TABLE users ADD note text")
    app.await_waiter()
    app.clients(4, READ)


@outage(FAILING, "57014")
def timeouts(app):
    app.admin("ALTER ROLE timeouts SET statement_timeout = 300")
    app.clients(3, "SELECT pg_sleep(5) FROM users")


@outage("sequence.near_limit")
def key_behind_composite_foreign_key(app):
    app.sql(
        "CREATE TABLE invoices (tenant int, id bigserial, PRIMARY KEY (tenant, id));"
        " CREATE TABLE lines (tenant int, invoice int, FOREIGN KEY (tenant, invoice) REFERENCES invoices);"
        " SELECT setval('invoices_id_seq', 2105000000)"
    )
    app.clients(1, "INSERT INTO invoices (tenant) VALUES (1)")


@outage(FAILING, "42P01")
def renamed_table_after_a_ping(app):
    app.sql("ALTER TABLE users RENAME TO accounts")
    app.clients(3, "SELECT 1", "BEGIN", READ, "COMMIT")


@outage(FAILING, "42501")
def revoked_privilege(app):
    app.admin("REVOKE ALL ON users FROM revoked_privilege")
    app.clients(2, READ, reconnect=True, pause_s=0.5)


@outage(QUEUE)
def forgotten_row_lock(app):
    update = "UPDATE users SET visits = visits + 1 WHERE id = 1"
    app.open("BEGIN", update)
    app.clients(4, update)


@outage("sequence.exhausted", "2200H")
def exhausted_key(app):
    app.sql("SELECT setval('orders_id_seq', 2147483640)")
    app.clients(2, WRITE)


@outage(FAILING, "25006")
def left_read_only(app):
    app.admin("ALTER ROLE left_read_only SET default_transaction_read_only = on")
    app.clients(2, WRITE, target="primary")


@outage(FAILING, LOGIN)
def changed_password(app):
    app.admin("ALTER ROLE changed_password PASSWORD 'another'")
    app.clients(2, READ, pause_s=0.5, target="primary")


@outage(QUEUE, "55P03")
def lock_timeouts_behind_prepared_transaction(app):
    app.open("BEGIN", "LOCK orders", "PREPARE TRANSACTION 'forgotten'")
    app.callback(app.sql, "ROLLBACK PREPARED 'forgotten'")
    app.clients(4, "SET lock_timeout = '2s'", WRITE, pause_s=0.01)


@outage("subscription.failing")
def unreachable_publisher(app):
    nowhere = f"host={app.cluster.directory / 'nowhere'}"
    app.admin(f"CREATE SUBSCRIPTION feed CONNECTION '{nowhere}' PUBLICATION feed WITH (connect = false)")
    app.admin("ALTER SUBSCRIPTION feed ENABLE")
    app.callback(app.admin, "ALTER SUBSCRIPTION feed DISABLE")


@outage(FAILING, "42883")
def broken_trigger(app):
    app.sql(
        "CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM dropped(); RETURN NEW; END$$;"
        " CREATE TRIGGER audit BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION audit()"
    )
    app.clients(2, WRITE)


@outage(QUEUE)
def long_migration_of_a_table_in_use(app):
    app.send("SELECT pg_sleep(3600)", "BEGIN", "ALTER TABLE users ADD note text")
    app.clients(4, READ)


@outage(FAILING, "42703")
def broken_reads_on_a_standby(app):
    app.clients(3, "SELECT missing FROM users", target="standby")


@outage(FAILING, "22003")
def overflowing_column(app):
    app.sql("UPDATE users SET visits = 2147483647")
    app.clients(3, "UPDATE users SET visits = visits + 1 WHERE id = 1")


@outage(FAILING, "23505")
def sequence_behind_imported_rows(app):
    app.sql("INSERT INTO orders (id) SELECT generate_series(1, 10000)")
    app.clients(2, WRITE)


@outage(REJECTED, "P0001")
def trigger_that_rejects_every_order(app):
    app.sql(
        "CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'no open period'; END$$;"
        " CREATE TRIGGER reject BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION reject()"
    )
    app.clients(2, "SELECT 1", "BEGIN", WRITE, "COMMIT")


@outage(FAILING, LOGIN)
def leaked_connections(app):
    app.admin("ALTER ROLE leaked_connections CONNECTION LIMIT 2")
    app.open(READ)
    app.open(READ)
    app.clients(2, READ, pause_s=0.5, target="primary")


@outage(FAILING, "25P02")
def pool_that_never_rolls_back(app):
    app.clients(2, Caught("BEGIN"), Caught("SELECT 1 / 0"))


@outage(FAILING, "23502")
def new_column_without_a_default(app):
    app.sql("ALTER TABLE orders ADD tenant int NOT NULL")
    app.clients(2, WRITE)


@outage(QUEUE)
def only_worker_behind_a_row_lock(app):
    app.open("BEGIN", "DELETE FROM users")
    app.clients(1, "UPDATE users SET visits = 1")


@outage(FAILING, "25P03")
def transactions_that_idle_for_too_long(app):
    app.clients(2, "SET idle_in_transaction_session_timeout = 50", "BEGIN", WRITE, 0.3, "COMMIT")


@outage(QUEUE)
def leaked_advisory_lock(app):
    app.open("SELECT pg_advisory_lock(7)")
    app.clients(4, "BEGIN", "SELECT pg_advisory_xact_lock(7)", WRITE, "COMMIT")


@outage(FAILING, "42703")
def text_like_a_monitoring_query(app):
    app.clients(2, "SELECT missing, 'see pg_settings; drop us a line' FROM users")
