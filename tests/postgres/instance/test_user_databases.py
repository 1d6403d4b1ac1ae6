"""The node's own SQL in databases with triggers, settings, names and encodings that pgbench lacks."""

import pytest

from appliance.features.prewarm import blocks
from appliance.features.slots.runtime import sql as slots
from appliance.node.diagnostics.sql_metrics import SqlMetrics
from appliance.postgres.jobs.specs import InitdbOptions
from tests.postgres.instance.test_declared import connect, converge, settled
from tests.postgres.instance.test_health import Checks

AUDIT = """
CREATE TABLE audit (tag text);
CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit VALUES (tg_tag); END';
CREATE EVENT TRIGGER audit ON ddl_command_start EXECUTE FUNCTION audit();
"""
LATIN_NAMES = r"""DO $$ BEGIN
EXECUTE format('CREATE SCHEMA %1$I CREATE TABLE t (a text PRIMARY KEY)', convert_from('\xe4', 'SQL_ASCII')); END $$"""
SETTINGS = ("statement_timeout=1", "default_transaction_read_only=on", "role=pg_monitor", "client_encoding=LATIN1")


@pytest.fixture
def one(copies):
    member = copies("pg1")
    member.start()
    member.sql("CREATE DATABASE shop")
    return member


def visit(member, database):
    """Run everything that works inside a user's database."""
    settled(member, {"databases": {database: {"schemas": {"sales": {}}, "extensions": ["pg_prewarm"]}}})
    assert [each.name for each in blocks.databases(member.monitor)] == [database]
    with slots.session(member.monitor, database) as session:
        session.load("pgoutput")
    checks = Checks(member)
    assert (checks.after(), checks.result.problem, checks.result.health.checked) == ({}, "", True)
    (file := member.root / "queries.yml").write_text(
        f"""own: {{database: {database}, query: "SELECT 1 AS value, 'ä' AS label FROM pg_sleep(0.01)"}}"""
    )
    metrics = SqlMetrics(file, member.root, member.port, lambda: "primary", lambda *said: pytest.fail(str(said)))
    metrics.poll(1.0)
    assert 'label="ä"' in metrics.text()


def test_settings_and_login_triggers_are_ignored_and_ddl_triggers_work(one):
    recent = one.binaries.major >= 17
    with connect(one, "shop") as shop:
        shop.execute("REVOKE CREATE ON SCHEMA public FROM PUBLIC")  # the default from PostgreSQL 15 on
        shop.execute(AUDIT + "CREATE EVENT TRIGGER logins ON login EXECUTE FUNCTION audit()" * recent)
        for setting in (*SETTINGS, *["transaction_timeout=1"] * recent):
            shop.execute(f"ALTER DATABASE shop SET {setting}")
        shop.execute("ALTER EVENT TRIGGER audit DISABLE; CREATE EXTENSION pg_prewarm; ALTER EVENT TRIGGER audit ENABLE")
        visit(one, "shop")
        assert shop.execute("TABLE audit").fetchall() == [("CREATE SCHEMA",)]


@pytest.mark.parametrize("encoding", ["LATIN1", "SQL_ASCII"])
def test_names_in_another_encoding_are_no_fault(member, encoding):
    one = member("pg1")
    assert one.initialise(options=InitdbOptions(encoding=encoding, locale="C")).ok
    one.start()
    one.sql(LATIN_NAMES)
    one.sql('CREATE DATABASE "Größe" TEMPLATE postgres')
    visit(one, "Größe")


def test_a_closed_database_is_named_and_the_others_are_served(one):
    one.sql("CREATE DATABASE closed ALLOW_CONNECTIONS false")
    work, changed = converge(one, {"databases": {name: {"schemas": {"sales": {}}} for name in ("closed", "shop")}})
    assert (list(work.failures), changed) == (["databases.closed"], ["databases.shop.schemas.sales"])


def test_prewarming_goes_on_after_a_database_that_fails(one):
    settled(one, {"databases": {name: {"extensions": ["pg_prewarm"]} for name in ("postgres", "shop")}})
    found, failures = blocks.databases(one.monitor), {}
    one.sql("DROP EXTENSION pg_prewarm")
    blocks.dump(one.monitor, found, failures)
    assert blocks.load(one.monitor, found, one.monitor.conninfo(), lambda: True, failures) > 0
    assert list(failures) == ["postgres"]
