"""The behavior of single services under the scheduler."""

from concurrent.futures import Future
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from appliance.cli.handlers import passwords
from appliance.cluster.activity.policy import ActivityPolicy
from appliance.cluster.backup.values import Backups
from appliance.cluster.commands import SetConfig
from appliance.cluster.links.card import card_of
from appliance.cluster.records import Order
from appliance.features.activity import sequences, signals
from appliance.features.activity import sql as activity_sql
from appliance.features.activity.messages import Signal, Signalled
from appliance.features.citus.runtime import catalog, hold_request, locks, mover
from appliance.features.link.messages import AskHold, AskPasswords, LinkError
from appliance.features.slots.runtime import sql
from appliance.frozen import replace
from appliance.ha.model.linked.citus import HoldSeen
from appliance.ha.model.upgrade import UpgradeStep
from appliance.ha.model.waiting import ProgressClock
from appliance.node.agent.password_sync import PasswordSync
from appliance.node.runtime.rpc import CredentialsAnswer, encode
from appliance.postgres.config.scram import shows
from appliance.postgres.util.errors import PostgresError
from tests.unit.cluster import citus, sites
from tests.unit.cluster.backups import after
from tests.unit.features.services.scenarios import (
    Activity,
    Adopt,
    Backup,
    Citus,
    Declared,
    Link,
    Prewarm,
    Sites,
    Slots,
    Upgrade,
)
from tests.unit.features.services.test_every_service import fail


def configure(node, document):
    node.change(after(node.state, SetConfig(node.state.config.version, document)))


@pytest.mark.gate
def test_a_standby_loads_blocks_at_each_interval_and_an_election_adds_no_round(begin):
    node = begin(Prewarm)
    for member in ("pg2", "pg3") * 3:
        node.elect(member)
        node.work(1)
    assert node.events == [("prewarm.loaded", {"blocks": 7, "seconds": 0.0})] * 3


@pytest.mark.gate("passwords")
def test_a_generated_password_survives_a_failover_and_is_rotated(begin):
    old = begin(Declared)
    old.standbys_fetch = False
    old.work(2)
    assert (bool(old.password), old.verifier) == (True, ""), "it is not set before the standbys have it"
    old.standbys_fetch = True
    old.finish()

    new = begin(Declared)
    new.snapshot, new.verifier = old.snapshot, old.verifier
    new.elect("pg2")
    (answer := Future()).set_result(encode(CredentialsAnswer(old.local.passwords.credentials.to_json())))
    sync = PasswordSync(new.local, SimpleNamespace(request=lambda *_: answer), new)
    for _ in range(2):
        sync.see(new.snapshot)
    new.elect("pg1")
    new.finish()
    assert (new.password, new.verifier) == (old.password, old.verifier)

    own = (new.config.state_dir / "pgpass").read_text()
    new.local.passwords.take_newer(
        passwords._after(new.local.passwords.credentials, ["shop"], application=False, own=False)
    )
    new.finish()
    assert not shows(new.verifier, old.password)
    assert (new.config.state_dir / "pgpass").read_text() == own
    for node in (old, new):
        assert node.password not in repr((node.proposed, node.state, node.events, node.report))

    configure(new, {})
    new.work(1)
    assert (shows(new.verifier, new.password), new.report.declared, new.workers) == (True, None, [])


def test_an_election_during_a_round_stops_its_next_statement(begin):
    node = begin(Declared)
    node.run()
    node.on_action = lambda _: node.elect("pg2")
    node.work(1)
    assert (bool(node.password), node.state.primary, node.verifier) == (True, "pg2", "")


def test_a_backups_child_is_killed_although_the_stanza_is_gone(begin):
    node = begin(Backup)
    node.child.running = True
    node.work(1)
    assert "kill" not in node.actions
    node.change(backups=Backups(), operations=())
    node.work(1)
    assert node.actions.count("kill") == 1


def test_a_slot_batch_that_raises_is_repeated_only_after_a_pause(begin):
    node = begin(Slots)
    node.patch(sql.Session, "load", lambda *_, **__: fail())
    node.work(11)
    assert len(node.times("slots load in postgres")) == 2
    assert (len(node.failures), node.report.logical is None) == (1, False)


def test_a_wrong_or_expired_token_adds_nothing_to_the_log(begin):
    node = begin(Link)
    assert node.present("guess").reason.startswith("link.token")
    node.change(links={sites.SITE: replace(node.state.links[sites.SITE], expires_unix_s=1.0)})
    assert "has expired" in node.present("secret").reason
    assert node.proposed == []


def test_a_token_can_be_presented_again(begin):
    node = begin(Link)
    assert [node.present("secret").card.cluster for _ in range(2)] == ["east", "east"]


@pytest.mark.gate("R25")
def test_the_site_lease_outlasts_a_failing_plan_but_not_a_failing_watch(begin):
    node = begin(Link)
    node.finish()
    node.patch(node.service, "announce", fail)
    node.work(40)
    assert (len(node.failures), node.site_lease.limit_s() > node.now_s) == (2, True)
    node.on_action = fail
    node.work(40)
    assert node.site_lease.limit_s() < node.now_s


def test_passwords_that_arrive_after_the_sites_promotion_are_discarded(begin):
    node = begin(Sites)
    node.on_action = lambda action: action == "passwords" and node.change(sites.linked())
    node.work(15)
    assert ("passwords" in node.actions, node.is_done()) == (True, False)


def request_for_hold(node, operation="op1", index=51):
    node.script(catalog, "running_job")
    node.script(catalog, "tables_on", ["orders"])
    node.patch(locks, "DeadlockWatcher", lambda *_: SimpleNamespace(is_connected=True, close=lambda: None))
    node.script(locks, "lock_tables", True)
    card = card_of(after(node.worker, replace(citus.SWITCHOVER, id=operation, target="pg1", epoch=5)), index, "")
    node.scheduler.service("link").watchers["group1"].note(card)
    return AskHold(card, True, 1.0, 3600.0)


@pytest.mark.gate("R27")
@pytest.mark.parametrize("outcome", ["switched over", "failed"])
def test_the_coordinator_holds_statements_until_the_rows_follow_or_it_loses_its_role(begin, outcome):
    node = begin(Citus)
    node.finish()
    answer = node.service._mover.ask(1, request_for_hold(node))
    node.run()
    assert answer.result(0) == HoldSeen("op1", True, "the coordinator holds reads and writes")
    assert dict(node.events).keys().isdisjoint({"citus.hold_ended", "citus.hold_unwatched"})
    node.elect("pg2") if outcome == "failed" else node.worker_has("pg1", "pg2", 6)
    node.run()
    assert dict(node.events)["citus.hold_ended"]["outcome"] == outcome
    assert node.hosts == sorted(["10.0.1.1", "10.0.1.2"], reverse=outcome == "failed")


def test_held_statements_get_time_to_finish_before_the_next_hold(begin):
    node, answers = begin(Citus), []
    node.patch(mover, "time", SimpleNamespace(monotonic=lambda: node.now_s))
    node.finish()
    for index, operation in enumerate(("op1", "op2", "op2"), 51):
        answers.append(node.service._mover.ask(1, request_for_hold(node, operation, index)))
        node.run(3)
    assert [each.result(0) and each.result(0).held for each in answers] == [True, None, True]


def test_a_slow_login_of_the_deadlock_watcher_leaves_a_hold_its_time_for_the_tables(begin):
    node = begin(Citus)
    logins = []
    times_left = []

    def log_in(*_):
        logins.append(10.0)
        return SimpleNamespace(is_connected=True, close=lambda: None)

    def lock_tables(_session, _watcher, _tables, until_s):
        times_left.append(until_s - mover.time.monotonic())
        return True

    node.patch(mover, "time", SimpleNamespace(monotonic=lambda: sum(logins)))
    node.finish()
    request = request_for_hold(node)
    node.patch(locks, "DeadlockWatcher", log_in)
    node.patch(locks, "lock_tables", lock_tables)
    node.service._mover.ask(1, request)
    node.run()
    assert times_left == [request.cooldown_s / 2]


def test_a_hold_without_its_deadlock_watcher_is_taken_and_logged(begin):
    node = begin(Citus)
    node.finish()
    request = request_for_hold(node)
    node.patch(locks, "DeadlockWatcher", lambda *_: SimpleNamespace(is_connected=False, close=lambda: None))
    answer = node.service._mover.ask(1, request)
    node.run()
    assert answer.result(0).held
    assert dict(node.events)["citus.hold_unwatched"] == {"group": 1}


def test_a_request_that_the_coordinator_reaches_too_late_takes_no_locks(begin):
    node = begin(Citus)
    node.finish()
    with pytest.raises(LinkError, match="still updating pg_dist_node"):
        node.service.handle(node.state.links["group1"], replace(request_for_hold(node), cooldown_s=3600.0))
    node.run()
    assert "lock_tables" not in node.actions


def test_a_worker_that_waited_for_its_turn_gives_the_hold_its_full_time():
    limits, held = [], HoldSeen("op1", True, "")

    def ask(_request, _kind, limit_s):
        limits.append(limit_s)
        if len(limits) == 1:
            raise LinkError("another group is switching over")
        return held

    card = card_of(citus.coordinator(), 1, "")
    watcher = SimpleNamespace(card=card, connect=lambda _: nullcontext(SimpleNamespace(ask=ask)))
    assert (hold_request._ask(watcher, "op1", AskHold(card, True, 30.0, 10.0)), limits) == (held, [32.0, 32.0])


def test_a_worker_asks_once_for_the_hold_after_its_checkpoint(begin):
    node, held = begin(Citus), HoldSeen("op1", True, "")
    node.scripts["link"] = lambda _: None
    node.change(after(citus.worker(), citus.SWITCHOVER))
    node.run(1)
    connection = SimpleNamespace(ask=lambda *_: node.act("hold", held))
    node.scheduler.service("link").watchers["group1"].connect = lambda _: nullcontext(connection)
    for _ in range(4):
        progress = ProgressClock(advanced_s={node.snapshot.node: node.now_s})
        node.snapshot = replace(node.snapshot, progress=progress)
        node.run(5)
    assert node.report.hold is None, "the checkpoint still progresses"
    node.snapshot = replace(node.snapshot, report=replace(node.snapshot.report, checkpointed_operation="op1"))
    node.run(2)
    assert (node.report.hold, node.actions.count("hold")) == (held, 1)


def test_a_citus_group_gets_no_passwords(begin):
    node = begin(Citus)
    with pytest.raises(LinkError, match="does not answer AskPasswords"):
        node.scheduler.service("link")._handle(node.state.links["group1"], AskPasswords())


def test_a_hung_upgrade_step_is_cancelled_and_the_next_one_waits_for_it(begin):
    node, found = begin(Upgrade), []

    def hang(_):
        found.append(node.continues("copying"))
        node.steps.start(UpgradeStep.DISCARD, node.state)
        step = node.steps.observe()
        found.extend((step.step, step.running, step.progress, node.continues("")))

    node.on_action = hang
    node.tick()
    assert found == [True, UpgradeStep.PREPARE, True, "copying", False]


def test_an_upgrade_step_fails_after_three_attempts_and_postgresqls_error_is_no_bug(begin):
    def refuse(_):
        raise PostgresError("disk full")

    node = begin(Upgrade)
    node.on_action = refuse
    node.work(3)
    assert (len(node.actions), node.steps.observe().failed) == (3, {UpgradeStep.PREPARE: "disk full"})
    assert node.failures == []


def test_a_hung_survey_holds_up_neither_the_control_loop_nor_the_next_survey(begin):
    node, found = begin(Adopt), []

    def hang(_):
        node.on_action = lambda _: None
        node.work(1)
        found.append(node.is_done())

    node.on_action = hang
    node.tick()
    assert found == [True]


def unchecked(node):
    return [alert.message for alert in node.report.alerts if alert.code == "activity.unchecked"]


def test_failing_samples_are_a_finding_and_end_no_open_finding(begin):
    node = begin(Activity)
    node.finish()
    working = activity_sql.read_sample

    def refused(*_, **__):
        raise PostgresError("out of shared memory")

    node.patch(activity_sql, "read_sample", refused)
    node.work(120)
    assert "out of shared memory" in unchecked(node)[0]
    assert {"locks.queue", "activity.unchecked"} <= {each.code for each in node.state.open_findings}
    node.patch(activity_sql, "read_sample", working)
    node.snapshot = replace(node.snapshot, report=replace(node.snapshot.report, alerts=()))
    node.run(10)
    assert not unchecked(node)


def test_a_database_whose_sequences_cannot_be_checked_is_named(monkeypatch):
    now_s = [0.0]
    monkeypatch.setattr(sequences, "boottime_s", lambda: now_s[0])

    def check(_, database, *__):
        if database == "shop" and now_s[0] < 700:
            raise PostgresError("a secret")
        return sequences.catalogs.Sequences([], [])

    monkeypatch.setattr(sequences.catalogs, "read_sequences", check)
    watch = sequences.SequenceWatch(None)
    problems = {}
    while now_s[0] < 720:
        now_s[0] += watch.step(["app", "shop"], 1, ActivityPolicy(), lambda: True)
        problems[now_s[0]] = watch.problem
    assert problems[600] == problems[720] == ""
    assert problems[650] == "the sequences of database shop cannot be checked (no answer)"


def test_a_repeated_request_sends_no_second_signal(begin):
    node = begin(Activity)
    node.finish()
    node.script(signals, "signal", Signalled("", "cancelled"))
    answers = [node.service.answer("pg2", Signal(7, False, None, False, Order(), key)) for key in ("a", "a", "b")]
    assert node.actions.count("signal") == 2
    assert answers[0] == answers[1]
