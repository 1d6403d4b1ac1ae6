"""Lock queues that are outages, and those that only look like one."""

from random import Random

import pytest

from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity.rules.intents import Table, intent_of
from appliance.features.activity.rules.locks import blocker_trees
from appliance.features.activity.rules.queues import LockQueues
from appliance.features.activity.rules.sample import Sample
from appliance.frozen import replace
from tests.unit.features.activity.building import NOW, row_queue, session

DEFAULT = ActivityPolicy()


def queue_alerts(samples, policy=DEFAULT):
    queues = LockQueues()
    for now_s, sample in enumerate(samples):
        queues.observe(sample, blocker_trees(sample), {}, {}, policy, float(now_s))
    return queues.alerts("pg1", sample, {}, policy)


@pytest.mark.parametrize(
    ("samples", "expected"),
    [
        ([row_queue(500, 9.0)], []),
        ([row_queue(1, 10.0)], [False]),
        ([row_queue(3, 10.0)], [True]),
        ([replace(row_queue(3, 10.0), in_recovery=True)], [False]),
        ([row_queue(1), Sample(NOW), Sample(NOW)] * 4 + [row_queue(1)], [False]),
        ([row_queue(50, 0.2, root) for root in range(1, 30)], []),
    ],
    ids=["brief", "one waiter", "most sessions", "standby", "waiters time out", "a hot row"],
)
def test_a_lock_queue_must_last(samples, expected):
    assert [alert.critical for alert in queue_alerts(samples)] == expected
    assert queue_alerts(samples, ActivityPolicy(lock_wait_s=None)) == []


@pytest.mark.parametrize(
    ("kind", "expected"), [("client backend", "a row or a unique key"), ("walsender", "to create a replication slot")]
)
def test_a_lock_queue_says_why_the_first_session_waits_for_a_transaction(kind, expected):
    sample = row_queue(1, 10.0)
    holder, waiter = sample.sessions
    (alert,) = queue_alerts([replace(sample, sessions=(holder, waiter._replace(kind=kind)))])
    assert expected in alert.message
    assert alert.terminate == (holder.pid, holder.began)


@pytest.mark.parametrize(("database", "critical"), [("shop", False), ("reports", True)])
def test_only_the_load_of_its_own_database_outweighs_a_queue(database, critical):
    sample = row_queue(4, 10.0)
    busy = (session(pid, database=database) for pid in range(500, 550))
    (alert,) = queue_alerts([replace(sample, sessions=(*sample.sessions, *busy))])
    assert alert.critical == critical


def test_an_exempt_role_may_wait_but_not_block_others():
    policy, queue = ActivityPolicy(exempt_roles=("batch",)), row_queue(3, 10.0)
    root, *waiters = queue.sessions
    waits = replace(queue, sessions=(root, *(each._replace(role="batch") for each in waiters)))
    blocks = replace(queue, sessions=(root._replace(role="batch"), *waiters))
    assert (len(queue_alerts([waits], policy)), len(queue_alerts([blocks], policy))) == (0, 1)


def test_each_database_is_named_up_to_a_limit_and_an_exempted_one_makes_room():
    sessions, locks = [], []
    for number in range(7):
        queue = row_queue(10 - number, 10.0)
        sessions += (each._replace(pid=1000 * number + each.pid, database=f"db{number}") for each in queue.sessions)
        locks += (each._replace(pid=1000 * number + each.pid, target=f"x{number}") for each in queue.locks)
    sample = Sample(NOW, tuple(sessions), tuple(locks))
    for policy, first, left_out in ((DEFAULT, 0, 2), (ActivityPolicy(exempt_databases=("db0",)), 1, 1)):
        alerts = queue_alerts([sample], policy)
        assert len(alerts) == 5
        assert all(f"in database db{number} " in alert.message for number, alert in enumerate(alerts, first))
        assert f"{left_out} more" in alerts[-1].message


@pytest.mark.parametrize(
    ("statement", "table"),
    [
        ('LOCK TABLE "schema_migrations" IN ACCESS EXCLUSIVE MODE', Table.MIGRATIONS),
        ('select * from "public"."flyway_schema_history" for update', Table.MIGRATIONS),
        ('update "knex_migrations_lock" set "is_locked" = $1', Table.MIGRATIONS),
        ("UPDATE public.DATABASECHANGELOGLOCK SET LOCKED = TRUE", Table.MIGRATIONS),
        ("BEGIN; LOCK alembic_version", Table.MIGRATIONS),
        ("INSERT INTO _prisma_migrations VALUES ($1)", Table.MIGRATIONS),
        ("SELECT * FROM qrtz_locks FOR UPDATE", Table.LOCKS),
        ("UPDATE users SET migration_state = 1 /* from schema_migrations */", Table.OTHER),
        ("SELECT 'from schema_migrations' FROM blocks", Table.OTHER),
        ("UPDATE immigration_permits SET paid = true", Table.OTHER),
    ],
)
def test_a_table_is_known_by_its_name_and_not_by_other_text(statement, table):
    assert intent_of(statement).table == table


@pytest.mark.parametrize("seed", range(20))
def test_texts_and_comments_never_change_the_intent(seed):
    rng = Random(seed)
    words = ["; ALTER TABLE t", "FOR UPDATE", "pg_advisory_lock(", "FROM schema_migrations", "--", "/*", "é", '"', " "]
    text = " ".join(rng.choices(words, k=8))
    for statement in (f"SELECT '{text}' FROM t", f"/* {text} */ SELECT 1", f"-- {text}\nSELECT 1", f"SELECT '{text}"):
        assert intent_of(statement) == intent_of("SELECT 1")


@pytest.mark.parametrize(
    ("function", "idle_s", "expected"),
    [("pg_advisory_xact_lock", 60.0, [False]), ("pg_advisory_xact_lock", 1.0, []), ("pg_advisory_lock", 60.0, [])],
    ids=["leaked", "a job works", "an election"],
)
def test_an_advisory_lock_outside_a_transaction(function, idle_s, expected):
    sample = row_queue(1, 10.0)
    holder, waiter = sample.sessions
    locks = tuple(each._replace(kind="advisory") for each in sample.locks)
    sample = replace(sample, sessions=(holder._replace(state="idle", began=0), waiter), locks=locks)
    known = {holder.pid: intent_of("SELECT 1")._replace(idle_s=idle_s), waiter.pid: intent_of(f"SELECT {function}(7)")}
    queues = LockQueues()
    queues.observe(sample, blocker_trees(sample), known, {}, DEFAULT, 0.0)
    assert [alert.critical for alert in queues.alerts("pg1", sample, {}, DEFAULT)] == expected
