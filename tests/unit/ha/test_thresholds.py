"""Lag, disk space and disk stalls are judged by time: from a node's measurements to checks and findings."""

import math
from dataclasses import replace
from types import SimpleNamespace

import pytest

from appliance.cluster.records import OperationKind
from appliance.ha.agent.decide import decide
from appliance.ha.agent.startup import start_standby
from appliance.ha.agent.storage import give_up_stalled, restart_for_logins
from appliance.ha.election.eligibility import candidate_checks
from appliance.ha.election.ranking import would_appoint
from appliance.ha.model.actions import StartStandby
from appliance.ha.model.activity import Activity, Work
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.disk import storage
from appliance.ha.model.lag import replay_left_s
from appliance.ha.model.observation import (
    Backlog,
    FailedLogins,
    FailedStart,
    Lag,
    PlaceSeen,
    PostmasterSeen,
    StorageSeen,
)
from appliance.ha.model.reports import ReportSeen
from appliance.ha.slots.physical import release_wal
from appliance.node.instance.space_keeper import is_short
from appliance.node.instance.watches.disk import FillRate, QueuedWrite
from appliance.node.instance.watches.fillers import FillerWatch, Sample
from appliance.node.instance.watches.lag import BacklogMeter, LagWatch
from appliance.status.current import CurrentStatus
from appliance.status.findings import findings
from tests.unit.api.building import TAKEN_S, published
from tests.unit.cluster.building import state, vacant, vote
from tests.unit.ha.building import LSN, POLICY, heard, instance, primary, report, situation, standby, stopped, turn

MB, GB, TB = 1 << 20, 1 << 30, 1 << 40


def measured(seconds, end_lsn, lsn):
    meter = BacklogMeter()
    for now_s in (n / 2 for n in range(int(2 * seconds) + 1)):
        meter.extend(LSN + int(end_lsn(now_s)), now_s)
        found = meter.advance(LSN + int(lsn(now_s)), now_s)
        meter.forget(LSN + int(lsn(now_s)))
    return found


def refusals(lag, unreceived=0, unreplayed=0, primary_age_s=0.2):
    target = report("pg2", lsn=LSN + unreplayed, replayed_lsn=LSN, lag=lag)
    reports = heard(target) | heard(report("pg1", lsn=target.lsn + unreceived), age_s=primary_age_s)
    return [check.code for check in candidate_checks(state(), reports, POLICY, "pg2") if not check.ok]


def found(**changes):
    value = published()
    reports = {name: ReportSeen(replace(s.report, **changes.get(name, {})), 0.2) for name, s in value.reports.items()}
    value = replace(value, report=replace(value.report, **changes.get("pg1", {})), reports=reports)
    return {each.code: each for each in findings(CurrentStatus.at(value, TAKEN_S))}


def disk(free_bytes, **more):
    return StorageSeen(PlaceSeen(free_bytes=free_bytes, total_bytes=3 * TB, **more))


def test_the_first_write_after_a_quiet_hour_is_no_lag():
    assert measured(3600, lambda s: 100 * (s >= 3600), lambda s: 0).waited_s == 0


def test_a_lag_of_hours_is_never_overstated():
    assert 0.96 * 3600 < measured(7200, lambda s: s * MB, lambda s: max(0, s - 3600) * MB).waited_s <= 3600


def test_a_backlog_from_before_the_node_started_has_no_known_age():
    meter = BacklogMeter()
    meter.extend(200, 0.0)
    assert [meter.age_s(100, 1.0), meter.age_s(200, 1.0), meter.age_s(100, 11.0)] == [None, 0, 11]


def test_a_standby_under_a_second_behind_is_admitted_unless_the_rest_would_be_lost():
    fast = measured(20, lambda s: (s + 0.9) * 100 * MB, lambda s: s * 100 * MB)
    assert refusals(Lag(fast, fast), 90 * MB, 90 * MB) == []
    assert refusals(Lag(fast, fast), 90 * MB, primary_age_s=5) == refusals(None, 90 * MB) == ["candidate.lagging"]
    assert not found(pg1={"lsn": GB}, **{name: {"lag": Lag(fast, fast, 0.9, 0.9)} for name in ("pg2", "pg3")})


def test_slow_replay_is_refused_although_it_was_fast_just_before():
    slow = measured(
        11.5, lambda s: min(s, 10) * GB + 36 * MB * (s >= 10), lambda s: min(s, 10) * GB + max(0, s - 10) * 4e5
    )
    lag = Lag(Backlog(), slow)
    assert round(replay_left_s(report("pg2", lsn=LSN + 36 * MB, replayed_lsn=LSN, lag=lag))) == 94
    assert refusals(lag, unreplayed=36 * MB) == ["candidate.replay"]


def test_a_small_backlog_that_stands_still_counts_unless_a_promotion_would_free_it():
    stuck = report("pg2", replayed_lsn=LSN - 100, lag=Lag(Backlog(), Backlog(70)))
    assert replay_left_s(stuck) == math.inf
    assert replay_left_s(replace(stuck, lag=replace(stuck.lag, blocker="a lock"))) < 0.1


def test_a_member_that_is_being_restarted_loses_to_an_equal_one():
    voters = heard(*(report(name, vote=vote(name)) for name in ("pg2", "pg3")))
    assert would_appoint(situation(turn(OperationKind.RESTART, "pg2", before=vacant()), voters)).node == "pg3"


def test_the_shorter_replay_wins_an_election():
    voters = (
        report(name, vote=vote(name), lsn=GB, replayed_lsn=1, replay_pending=True, lag=Lag(Backlog(), Backlog(5, rate)))
        for name, rate in (("pg2", MB), ("pg3", GB))
    )
    assert would_appoint(situation(vacant(), heard(*voters))).node == "pg3"


@pytest.mark.parametrize(
    ("changes", "codes"),
    [
        ({"lag": Lag(Backlog(), Backlog(70))}, {"member.replay_lag"}),
        ({"lag": Lag(Backlog(), Backlog(3605), delay_s=3600)}, set()),
        ({"lag": Lag(Backlog(), Backlog(4000), delay_s=3600)}, {"member.replay_lag"}),
        ({"lag": Lag(Backlog(70), Backlog(), 70)}, {"member.lagging"}),
        ({"storage": disk(6 * GB)}, {"storage.filling"}),
        ({"storage": disk(900 * GB, fill_bytes_per_s=100 * MB)}, set()),
        ({"storage": disk(200 * GB, fill_bytes_per_s=400 * MB)}, {"storage.filling"}),
        ({"storage": disk(TB, queued_s=100)}, {"storage.saturated"}),
    ],
)
def test_findings_of_a_standby(changes, codes):
    assert found(pg2=changes).keys() == codes


def test_an_archive_that_falls_behind_is_reported():
    backlog = measured(90, lambda s: s * 95 * MB, lambda s: s * 20 * MB)
    assert "20 MB/s" in found(pg1={"archived": Archived(2, 1), "unarchived": backlog})["archive.lagging"].message


@pytest.mark.parametrize("name", ["pg1", "pg2"])
def test_a_recovery_that_progresses_is_to_be_left_alone(name):
    recovers = {"in_recovery": None, "streaming": False, "activity": Activity(Work.RECOVERY, 80, 1, GB, 2 * GB)}
    (finding,) = found(**{name: recovers}).values()
    assert "about 80 s left" in finding.message
    assert finding.hint.startswith("wait")
    assert finding not in found(**{name: recovers | {"storage": disk(0)}}).values()


@pytest.mark.parametrize(("free", "rate"), [((900, 900, 100, 100), 0), ((900, 800, 800, 700), 100), ((1, 2, 3), 0)])
def test_one_large_file_is_no_rate(free, rate):
    meter = FillRate(1, periods=5, needed=2)
    for at_s, count in enumerate(free):
        meter.add(count, at_s)
    assert meter.bytes_per_s == rate


def test_a_fast_writer_makes_no_other_transaction_read_only():
    seen = primary(storage=disk(1200 * MB, burst_bytes_per_s=400 * MB))
    assert decide(state(), seen, POLICY).actions == ()


def test_wal_is_released_in_time_for_a_checkpoint_but_only_if_that_helps():
    fast = disk(20 * GB, fill_bytes_per_s=100 * MB)
    assert storage.wal_floors(fast) < storage.YIELD_FLOORS < storage.wal_floors(disk(20 * GB))
    assert storage.hoards(fast, {"rebooting": 2 * GB, "lost": 200 * GB}).keys() == {"lost"}


def test_a_restartpoint_that_removed_nothing_is_not_repeated():
    seen = standby(storage=disk(2 * GB), instance=instance(doomed_slots=frozenset({"backup"})))
    (first,) = release_wal(state(), seen, POLICY).actions
    assert release_wal(state(), replace(seen, checkpointed_operation=first.operation), POLICY) is None


@pytest.mark.parametrize("never_worked", [False, True])
def test_a_restart_that_did_not_fix_logins_is_not_repeated_at_once(never_worked):
    failing = replace(disk(TB), logins=FailedLogins(50, "no segment", True, never_worked))
    decision = restart_for_logins(state(), standby(storage=failing, postmaster=PostmasterSeen(60)), POLICY)
    assert (decision is None) == never_worked


@pytest.mark.parametrize(
    ("rate", "queued", "until_s"), [(400 * MB, 64 * GB, 99), (0, GB, 0), (4096, GB, 0), (MB, MB, 3)]
)
def test_a_device_progresses_while_it_works_off_the_writes_ahead_of_the_probe(rate, queued, until_s):
    write = QueuedWrite(0)
    for now_s in range(100):
        write.committed_s = now_s
        write.add(now_s * rate, queued, now_s)
    assert write.progress_s == until_s


def test_a_device_that_lets_no_commit_through_is_busy_only_for_a_minute():
    write = QueuedWrite(0)
    for now_s in range(100):
        write.add(now_s * MB, 64 * GB, now_s)
    assert write.progress_s == 60


def test_only_a_disk_without_progress_ends_the_primary():
    hung = primary(storage=disk(TB, stalled_s=13), successors=frozenset({"pg2"}))
    busy = replace(hung, storage=disk(TB, queued_s=200))
    stopping, stuck = (replace(hung, activity=Activity(Work.SHUTDOWN, 99, stalled_s, GB)) for stalled_s in (1, 13))
    assert [bool(give_up_stalled(state(), s, POLICY)) for s in (hung, busy, stopping, stuck)] == [
        True,
        False,
        False,
        True,
    ]
    assert storage.may_hang(busy.storage)


def test_two_preallocations_on_a_shared_disk_stop_no_writes():
    assert storage.room(disk(90 * GB, burst_bytes_per_s=50 * GB), storage.Room()) == storage.Room()


@pytest.mark.parametrize(("free_gb", "limit_gb"), [(100, 128), (20, 32), (2, 10)])
def test_a_forecast_costs_no_slot_that_retains_less_than_the_free_space(free_gb, limit_gb):
    assert storage.room(disk(free_gb * GB, fill_bytes_per_s=400 * MB), storage.Room()).slot_wal_mb == limit_gb * 1024


@pytest.mark.parametrize(
    ("own", "other", "wal", "ended"),
    [(50 * GB, MB, 2 * MB, True), (TB, MB, 2 * MB, False), (50 * GB, TB, 2 * MB, False), (50 * GB, MB, 0, False)],
)
def test_a_writer_is_ended_before_its_wal_fills_every_standby(own, other, wal, ended):
    watch = FillerWatch()
    standbys = [report("pg2", storage=disk(MB)), report("pg3", storage=disk(other))]
    watch.observe(Sample(0.0, own, {}, LSN), GB, standbys)
    suspects = watch.observe(Sample(0.5, own - 4 * MB, {7: 4 * MB}, LSN + wal), GB, standbys)
    assert (is_short(disk(own).data) and suspects is not None and 7 in suspects.written_bytes) == ended


def test_a_standby_that_has_failed_on_a_full_disk_waits_for_space():
    full = stopped(standby(storage=disk(MB), failed_start=FailedStart(600.0, 1, "No space left on device")))
    waiting = decide(state(), full, POLICY)
    assert (waiting.actions, "free space or enlarge the disk" in waiting.because) == ((), True)
    for seen in (replace(full, storage=disk(48 * MB)), replace(full, failed_start=None)):
        assert decide(state(), seen, POLICY).actions == (StartStandby("pg1"),)
    assert start_standby(vacant(), full, POLICY).actions == (StartStandby(""),)


@pytest.mark.parametrize(("received", "replayed_all"), [([8192], True), ([8200], False), ([8200, 16384], False)])
def test_replay_that_shows_a_wait_for_wal_is_behind_once_a_whole_record_has_arrived(received, replayed_all):
    watch = LagWatch(monitor=None)
    answer = SimpleNamespace(postmaster_start_time=1, apply_delay_s=0.0, replay_paused=False, replay_delayed=False)
    for size in received:
        seen = standby(instance=instance(lsn=LSN + size, received_lsn=LSN + size, replay_waits=True))
        lag = watch.observe(state(), seen, answer, {}, 0.0)
    assert lag.replayed_all is replayed_all


@pytest.mark.parametrize(("in_recovery", "waited_s"), [(False, 0.0), (True, 60.0)])
def test_wal_that_a_restore_has_discarded_is_no_lag(in_recovery, waited_s):
    """The first report is from before the restore. A leader in crash recovery has not reached its end of WAL yet."""
    watch = LagWatch(monitor=None)
    answer = SimpleNamespace(postmaster_start_time=1, apply_delay_s=0.0, replay_paused=False, replay_delayed=False)
    watch.observe(state(), standby(), answer, heard(report("pg1", lsn=LSN + GB), age_s=0.0), 0.0)
    lag = watch.observe(state(), standby(), answer, heard(report("pg1", in_recovery=in_recovery), age_s=0.0), 60.0)
    assert (lag.receive.waited_s, lag.receive_s) == (waited_s, waited_s)
