"""Which errors in PostgreSQL's log are an outage, and of which database, on a virtual clock."""

import csv
import io

import pytest

from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity.blind_spots import blind_spots
from appliance.features.activity.log_errors import is_client_error, read_failures
from appliance.features.activity.rules.error_kinds import classify
from appliance.features.activity.rules.failures import Transactions
from appliance.features.activity.rules.sample import Client, Counters, Failure, Logging
from appliance.postgres.log.entries import Entry, entries
from appliance.postgres.log.follower import LogReader, ServerLog

DEFAULT = ActivityPolicy()
OURS = "%m [%p] %q%u@%d "
TIME = "2027-01-01 00:00:00.000 UTC"
NO_COLUMN = 'column "email" does not exist'
TIMEOUT = "canceling statement due to statement timeout"
DUPLICATE = 'duplicate key value violates unique constraint "k"'
PASSWORD = 'password authentication failed for user "app"'
POOL = tuple(Client(pid, "shop", "app") for pid in range(1, 5))


def errors(message, times, database="shop", pids=(1, 2, 3, 4), state="", is_fatal=False, **parts):
    labelled = tuple((label.upper(), text) for label, text in parts.items())
    kind = classify(Entry(message, "FATAL" if is_fatal else "ERROR", state, parts=labelled))
    return [Failure(database, "app", pid, kind, hash(message), 0, times / len(pids)) for pid in pids if kind]


def alerts(failures, *, clients=POOL, policy=DEFAULT, periods=4, in_recovery=False, **counters):
    """Each period of 10 s has these failures, and adds to each database: commits, rollbacks, logins, rows written.

    A fifth number is that of the blocks accessed. By default, each commit has accessed one.
    """
    return list(observed(failures, clients, periods, counters).alerts("pg1", policy, in_recovery=in_recovery))


def observed(failures, clients, periods, counters, **more):
    transactions = Transactions()
    for step in range(periods + 1):
        totals = []
        for name, each in counters.items():
            commits, rollbacks, *others = (step * n for n in each)
            total = Counters(name, commits, rollbacks, 0, *others)
            totals.append(total if others[2:] else total._replace(blocks=commits))
        seen = [each._replace(seen_s=10.0 * step) for each in failures]
        transactions.observe(totals, seen, 10.0 * step, clients=clients, roles={"app"}, **more)
    return transactions


def severities(*args, **kwargs):
    return [alert.critical for alert in alerts(*args, **kwargs)]


@pytest.mark.parametrize(
    ("commits", "rollbacks", "count", "expected"),
    [
        pytest.param(0, 100, 100, [True], id="all"),
        pytest.param(0, 0, 100, [True], id="the counters do not move"),
        pytest.param(200, 100, 100, [False], id="after a ping and a SET"),
        pytest.param(400, 100, 100, [False], id="a fifth"),
        pytest.param(900, 100, 100, [], id="some"),
        pytest.param(0, 5000, 50, [], id="rollbacks after reads"),
        pytest.param(100, 0, 100, [], id="under savepoints"),
        pytest.param(0, 1, 1, [], id="too few"),
    ],
)
def test_the_share_of_failures_decides(commits, rollbacks, count, expected):
    assert severities(errors(NO_COLUMN, count), shop=(commits, rollbacks)) == expected


@pytest.mark.parametrize(("commits", "timeouts", "is_reported"), [(0, 2, True), (100, 50, True), (5000, 50, False)])
def test_timeouts_count_for_more_than_other_errors(commits, timeouts, is_reported):
    assert bool(alerts(errors(TIMEOUT, timeouts), shop=(commits, timeouts))) == is_reported


@pytest.mark.parametrize(
    "entry",
    [
        {"message": DUPLICATE},
        {"message": 'could not obtain lock on row in relation "jobs"'},
        {"message": "could not serialize access due to concurrent update"},
        {"message": "canceling statement due to user request", "state": "57014"},
        {"message": 'relation "t" already exists'},
        {"message": NO_COLUMN, "context": "PL/pgSQL function f() line 1 at RAISE"},
        {"message": NO_COLUMN, "statement": "SELECT email FROM pg_stat_bgwriter"},
        {"message": "canceling statement due to lock timeout", "statement": "ALTER TABLE t ADD c int"},
        {"message": "canceling statement due to lock timeout", "statement": "SELECT pg_advisory_lock(1)"},
        {"message": "terminating connection due to idle-session timeout", "is_fatal": True},
    ],
    ids=str,
)
def test_errors_that_are_handled_on_purpose_are_no_finding(entry):
    assert alerts(errors(times=500, **entry), shop=(0, 500)) == []


def test_each_failing_database_is_named_unless_it_is_exempt():
    failures = [*errors(DUPLICATE, 9000), *errors(NO_COLUMN, 50, "crm"), *errors(TIMEOUT, 20, "mail")]
    counters = {"shop": (100, 9000), "crm": (0, 0), "mail": (0, 20)}
    assert [each.message for each in alerts(failures, **counters)] == [
        "requests in database crm fail: undefined_column (150 in 30 s, 100% of its transactions)",
        "requests in database mail fail: statement_timeout (60 in 30 s, 100% of its transactions)",
    ]
    (left,) = alerts(failures, policy=ActivityPolicy(exempt_databases=("crm",)), **counters)
    assert "database mail" in left.message


@pytest.mark.parametrize(("commits", "blocks", "critical"), [(200, 0, True), (200, 200, False), (400, 0, False)])
def test_a_ping_is_no_served_request(commits, blocks, critical):
    assert severities(errors(NO_COLUMN, 100), shop=(commits, 100, 0, 0, blocks)) == [critical]


@pytest.mark.parametrize(("commits", "critical"), [(140, True), (240, False)])
def test_the_maintenance_of_citus_is_no_served_request(commits, critical):
    counters = {"shop": (commits, 100, 0, 0, 0)}
    transactions = observed(errors(NO_COLUMN, 100), POOL, 4, counters, citus_sessions=["shop"] * 7)
    assert [each.critical for each in transactions.alerts("pg1", DEFAULT, in_recovery=False)] == [critical]


@pytest.mark.parametrize(
    ("message", "commits", "periods", "policy", "is_named"),
    [
        (DUPLICATE, 0, 4, DEFAULT, True),
        (DUPLICATE, 200, 4, DEFAULT, True),
        (DUPLICATE, 900, 4, DEFAULT, False),
        (DUPLICATE, 0, 2, DEFAULT, False),
        (DUPLICATE, 0, 4, ActivityPolicy(exempt_databases=("shop",)), False),
        ("could not serialize access due to concurrent update", 0, 4, DEFAULT, False),
    ],
)
def test_lasting_rejections_are_advice(message, commits, periods, policy, is_named):
    notices = observed(errors(message, 100), POOL, periods, {"shop": (commits, 100)}).notices("pg1", policy)
    assert [each.message for each in notices] == ["many requests in database shop end with unique_violation"] * is_named


@pytest.mark.parametrize(
    ("statement", "key", "expected"),
    [
        ('INSERT INTO "public"."t" ("n", "paid") VALUES ($1, $2)', "(id)=(21)", [True]),
        ('INSERT INTO t (n, "id") VALUES ($1, $2)', "(id)=(21)", []),
        ("INSERT INTO t VALUES ($1, $2)", "(id)=(21)", []),
        ("INSERT INTO t (n) VALUES ($1)", "(id)=(1)", []),
        ("INSERT INTO t (n) VALUES ($1)", "(day)=(2027-01-01)", []),
    ],
)
def test_a_duplicate_is_an_outage_if_a_sequence_has_chosen_it(statement, key, expected):
    message = 'duplicate key value violates unique constraint "t_pkey"'
    failures = errors(message, 100, statement=statement, detail=f"Key {key} already exists.")
    assert severities(failures, shop=(0, 100)) == expected


def test_a_failed_transaction_is_an_outage_if_it_is_never_rolled_back():
    aftermath = errors("current transaction is aborted, commands ignored", 100)
    aborted = [each._replace(is_aborted=True) for each in POOL]
    assert severities(aftermath, clients=aborted, shop=(0, 0)) == [True]
    assert severities(aftermath, shop=(0, 100)) == []
    assert severities([*aftermath, *errors(DUPLICATE, 100)], clients=aborted, shop=(0, 100)) == []


def test_errors_of_sessions_that_never_existed_do_not_count():
    imitated = errors("out of memory", 100, pids=[5])
    assert severities(imitated, clients=(), shop=(2, 0, 1)) == []
    assert severities(imitated, clients=(), shop=(100, 100, 100)) == [True]


def test_a_new_database_is_not_judged_without_its_counters():
    transactions = Transactions()
    transactions.observe([], [], 0.0)
    transactions.observe([Counters("shop", 900, 100, 0)], errors(NO_COLUMN, 100), 10.0, clients=POOL)
    assert list(transactions.alerts("pg1", DEFAULT, in_recovery=False)) == []


@pytest.mark.parametrize("form", ["stderr", "csvlog"])
def test_an_error_is_seen_although_its_statement_exceeds_the_read_limit(tmp_path, form):
    file = tmp_path / "server.log"
    file.write_text("")
    (tmp_path / "current_logfiles").write_text(f"{form} server.log\n")
    log = LogReader(ServerLog(tmp_path, file), is_client_error)
    log.news(None)
    statement = "x" * 2_000_000
    lines = f"{TIME} [7] app@shop ERROR:  {NO_COLUMN}\n{TIME} [7] app@shop STATEMENT:  {statement}\n"
    file.write_text(lines if form == "stderr" else csv_record("shop", statement))
    assert [each.database for each in read_failures(log, Logging(OURS), {"shop"}, 0.0)] == ["shop"]


def test_the_number_of_findings_is_bounded():
    names = [f"tenant{n}" for n in range(50)]
    found = alerts([each for name in names for each in errors(NO_COLUMN, 50, name)], **dict.fromkeys(names, (0, 0)))
    assert len(found) == 12
    assert found[-1].message.endswith("so do those in 38 more")


def test_a_few_errors_of_one_client_are_never_critical():
    assert severities(errors(NO_COLUMN, 10, pids=[1]), clients=POOL[:1], shop=(0, 0)) == [False]
    assert severities(errors(NO_COLUMN, 10, pids=[1]), shop=(50, 0)) == []


def test_a_low_request_rate_takes_longer():
    slow = errors(NO_COLUMN, 2, pids=[1])
    assert [bool(alerts(slow, clients=POOL[:1], periods=n, shop=(0, 0))) for n in (2, 4)] == [False, True]


def test_clients_that_come_and_go_do_not_hide_sessions_that_fail():
    assert severities(errors(NO_COLUMN, 100), shop=(65, 0, 30, 0)) == [False]


@pytest.mark.parametrize("message", ["canceling statement due to lock timeout", 'null value in column "n" violates'])
def test_a_write_that_may_fail_is_an_outage_if_none_succeeds(message):
    failures = errors(message, 100, statement="UPDATE t SET n = $1")
    assert severities(failures, shop=(0, 100, 0, 0)) == [True]
    assert severities(failures, shop=(105, 100, 0, 0)) == [False]
    assert severities(failures, shop=(25, 100, 0, 20)) == []


def test_a_role_that_is_locked_out_is_found_beside_other_roles():
    transactions = Transactions()
    other = Client(9, "shop", "reports")
    for step in range(5):
        refused = [each._replace(seen_s=10.0 * step) for each in errors(PASSWORD, 10, "", [7], is_fatal=True)]
        counters = [Counters("shop", 900 * step, 0, 0)]
        transactions.observe(counters, refused, 10.0 * step, clients=[other, *(POOL if step == 0 else ())])
    (alert,) = transactions.alerts("pg1", DEFAULT, in_recovery=False)
    assert ("database shop fail: invalid_password" in alert.message, alert.critical) == (True, False)


@pytest.mark.parametrize("prefix", [OURS, "%m [%p] ", "%m [%p] %q%u%d%a%h%b%r"])
def test_background_processes_make_no_requests(tmp_path, prefix):
    file = tmp_path / "postgres.log"
    file.write_text("")
    log = LogReader(ServerLog(tmp_path, file), is_client_error)
    log.news(None)
    file.write_text(
        f'{TIME} [7] ERROR:  logical replication target relation "public.t" does not exist\n'
        f"{TIME} [8] FATAL:  could not connect to the primary server: refused\n"
    )
    assert read_failures(log, Logging(prefix), {"shop"}, 0.0) == []


def test_a_standby_is_not_critical():
    assert severities(errors(NO_COLUMN, 100), in_recovery=True, shop=(0, 0)) == [False]


def test_refused_logins_are_an_outage_only_without_working_clients():
    refused = errors(PASSWORD, 100, pids=[9], is_fatal=True)
    assert severities(refused, clients=(), shop=(0, 0)) == [True]
    assert severities(refused, shop=(20, 0)) == []
    for scanned in ({"role": "admin"}, {"database": "postgres"}, {"database": "guess"}):
        assert alerts([each._replace(**scanned) for each in refused], clients=(), shop=(0, 0), postgres=(0, 0)) == []


def test_without_a_database_in_the_log_other_evidence_names_it():
    (by_process,) = alerts(errors(TIMEOUT, 50, ""), shop=(0, 0), crm=(900, 0))
    (by_rollbacks,) = alerts(errors(TIMEOUT, 50, ""), clients=(), shop=(4, 50, 4), crm=(900, 50))
    (unknown,) = alerts(errors(TIMEOUT, 50, ""), clients=(), shop=(0, 0), crm=(900, 0))
    assert "database shop" in by_process.message
    assert "database shop" in by_rollbacks.message
    assert "an unknown database" in unknown.message


@pytest.mark.parametrize("database", ["shop", ""])
def test_errors_of_one_database_do_not_count_for_the_rollbacks_of_another(database):
    assert alerts(errors(NO_COLUMN, 30, database), clients=(), shop=(1000, 30, 4), reports=(0, 20, 4)) == []


def test_a_translated_log_is_read_by_its_states():
    text = "7 42703 shop FEHLER:  Spalte\n7 42703 shop ANWEISUNG:  SELECT\n" * 2 + "7 01000 shop WARNUNG:  x\n"
    found = filter(is_client_error, entries(text, prefix="%p %e %d "))
    assert [classify(each).name for each in found] == ["undefined_column"] * 2


def csv_record(database, statement):
    row = [TIME, "app", database, 7, *[""] * 7, "ERROR", "42703", NO_COLUMN, *[""] * 5, statement, "", "", ""]
    csv.writer(out := io.StringIO(), lineterminator="\n").writerow([*row, "client backend"])
    return out.getvalue()


def test_the_end_of_a_flood_stands_for_all_of_it_and_a_rotation_loses_nothing(tmp_path):
    file = tmp_path / "postgres.log"
    line = f"{TIME} [7] app@shop ERROR:  {NO_COLUMN}\n"
    file.write_text("")
    log = LogReader(server_log := ServerLog(tmp_path, file), is_client_error)

    def count():
        return sum(each.times for each in read_failures(log, Logging(OURS), {"shop"}, 0.0))

    assert count() == 0
    file.write_text(line * 50_000)
    assert count() == pytest.approx(50_000, rel=0.01)
    file.write_text(line * 5)
    assert count() == 5
    file.unlink()
    assert count() == 0
    assert "cannot read" in next(blind_spots(Logging(OURS), server_log.problem, DEFAULT)).message


@pytest.mark.parametrize(
    ("change", "fix"),
    [
        ({"destination": "syslog"}, "log_destination=stderr,syslog"),
        ({"language": "de_DE.UTF-8"}, "lc_messages=C"),
        ({"min_messages": "log"}, "log_min_messages=warning"),
        ({"tracks_counts": False}, "track_counts=on"),
        ({"tracks_activities": False}, "track_activities=on"),
        ({"prefix": "%m %%d "}, "log_line_prefix="),
        ({"overrides": "log_min_messages"}, "RESET"),
    ],
)
def test_doctor_says_what_cannot_be_checked(change, fix):
    assert list(blind_spots(Logging(OURS, language="en_US.UTF-8"), "", DEFAULT)) == []
    (spot,) = blind_spots(Logging(OURS)._replace(**change), "", DEFAULT)
    assert fix in spot.hint
