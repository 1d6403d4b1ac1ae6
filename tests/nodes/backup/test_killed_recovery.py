"""A kill, a cancellation or a failover during an extract changes neither the cluster's data nor the archive."""

import hashlib
import json
import signal

import pytest

from tests.harness import backups
from tests.harness.backups import LIMIT_S, run
from tests.harness.ledger import Ledger
from tests.nodes.backup.recovering import await_clean, document

pytestmark = pytest.mark.timeout(600)
SLOW = """
    CREATE OR REPLACE FUNCTION held(int) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
        WHILE current_database() <> 'postgres' AND EXISTS (SELECT FROM pg_roles WHERE rolname = 'hold') LOOP
            PERFORM pg_sleep(0.1);
        END LOOP;
        RETURN true;
    END $$;
    CREATE OR REPLACE FUNCTION indexed(int) RETURNS bool IMMUTABLE RETURN held($1);
    CREATE TABLE IF NOT EXISTS slow (n int); CREATE INDEX IF NOT EXISTS holds ON slow (indexed(n));
    TRUNCATE slow; INSERT INTO slow VALUES (1), (2);
    DROP ROLE IF EXISTS hold; CREATE ROLE hold
"""
"""A load of this table waits while the role `hold` exists."""
LOADING = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname ~ '^appliance_extract'"


def _archive(cluster):
    files = (cluster.directory / "repository").rglob("*")
    return {f: hashlib.sha256(f.read_bytes()).digest() for f in files if f.is_file() and f.suffix != ".tmp"}


@pytest.fixture
def watched(backed_up):
    backed_up.primary().order(SLOW)
    before = _archive(backed_up)
    with Ledger(backed_up) as ledger:
        yield backed_up
        ledger.wait_for_writes(30)
        ledger.stop()
        ledger.audit(backed_up.primary()).expect_no_loss()
    await_clean(backed_up)
    after, timeline = _archive(backed_up), backed_up.primary().view()["timeline"]
    assert before.items() <= after.items()
    assert all(int(file.name[:8], 16) <= timeline for file in after.keys() - before.keys())


def _extract(node, into, *more):
    words = ("--latest", "--database", "postgres", "--table", "slow", "--into", into, "--no-wait", *more)
    return run(node, "backup", "extract", *words, code=5).strip()


def test_an_extract_survives_a_kill_in_each_phase_and_a_failover(watched):
    primary, member = watched.primary(), watched.standbys()[0]
    operation, progress = (
        _extract(primary, "survived", "--member", member.name),
        member.directory / "backup/task/told.json",
    )
    for phase in ("restoring files", "replaying WAL", "running pg_dump"):
        watched.wait_until(lambda p=phase: json.loads(progress.read_text())["phase"] == p, LIMIT_S, phase, 0.005)
        member.end(signal.SIGKILL)
        member.start()
    watched.wait_until(lambda: primary.order(LOADING), LIMIT_S, "the load is running")
    assert not primary.order("SELECT 1 FROM pg_database WHERE datname = 'survived'")
    primary.lose_host()
    watched.primary().order("DROP ROLE hold")
    run(member, "operations", "wait", operation, "--timeout", "2min")
    primary.start()
    watched.wait_whole(LIMIT_S)
    watched.wait_until(
        lambda: all(n.order("TABLE slow", "survived") == [(1,), (2,)] for n in watched), 20, "all have it"
    )


def test_a_cancelled_load_leaves_no_database(watched):
    primary = watched.primary()
    operation = _extract(primary, "cancelled")
    watched.wait_until(lambda: primary.order(LOADING), LIMIT_S, "the load is running")
    run(primary, "operations", "cancel", operation, "--yes")
    await_clean(watched)
    assert not primary.order("SELECT 1 FROM pg_database WHERE datname = 'cancelled'")


def test_an_open_copy_ends_with_its_time_and_with_its_node_process(watched):
    primary = watched.primary()
    run(primary, "backup", "open", "--latest", "--keep", "3s")
    await_clean(watched)
    member = watched[document(primary, "backup", "open", "--latest")["copy"]["member"]]
    assert backups.backups(primary)["artifacts"]
    member.end(signal.SIGKILL)
    member.start()
    await_clean(watched)
    assert not [title for title in member.everything().values() if "data.open" in title]
