"""Directed scenarios with operators and their tools. Each takes a healthy cluster and raises if a rule is broken."""

from contextlib import contextmanager

from appliance.cluster import progress
from appliance.cluster.commands import SetConfig, SetPause
from appliance.cluster.names import slot_name, standby_name
from appliance.cluster.values import Rest
from appliance.ha.leader.plan import NOTE_EVERY_S
from appliance.ha.model.observation import Notes
from appliance.ha.model.predicates import CRASH_LOOP
from tests.simulation.cluster.profiles import Profile
from tests.simulation.cluster.wal import Conf
from tests.simulation.cluster.world import World
from tests.simulation.raft.checks import Violation


@contextmanager
def healthy(seed=1, hosts=3, **document):
    """Yield a cluster whose primary is n1 and whose commits wait for any one of the other members."""
    document = {"synchronous_mode": "quorum", "synchronous_mode_strict": False} | document
    profile = Profile("directed", hosts=hosts, document={key: v for key, v in document.items() if v is not None})
    world = World(seed, "directed", profile=profile)
    with world.formed():
        world.until(lambda: world.problem() == "" and len(state(world).sync_now.wanted.members) == hosts - 1, 20)
        wait(world, 0.1)
        try:
            yield world
        except (AssertionError, Violation) as error:
            error.add_note("\n".join(f"{at_s:9.3f} {source} {text}" for at_s, source, text in list(world.story)[-30:]))
            raise


def state(world):
    return world.leader().view().state


def wait(world, seconds):
    world.schedule.run(world.now_s + seconds)


def codes(host):
    return {alert.code for alert in host.node.loop.snapshots.present(host.clock()).snapshot.report.alerts}


def fail_over(world, limit_s=30):
    """Lose the primary's host for good, and wait for commits on its successor."""
    timeline = world.primary().wal.timeline
    world.power_off(world.primary().host, restart=False)
    world.until(lambda: world.checks.newest_acknowledged > timeline, limit_s, "no new primary acknowledges commits")
    world.checks.finish(world.primary())


def recover(world):
    world.faults.heal()
    world.until(lambda: world.problem() == "", 60, "the cluster does not recover")
    world.checks.finish(world.primary())


def pause(world):
    world.propose(world.leader(), SetPause(Rest("operator", "", "")))
    world.until(lambda: state(world).appointment.unguarded, 10)
    wait(world, 1)


def delay_wal(world, *hosts):
    """Stop the delivery of WAL to these standbys, and leave their connections open."""
    for host in hosts:
        link = host.server.receiver
        while link.sending:
            wait(world, 0.001)
        link.sending = True


# Foreign replication clients (R7b)


def copy_under_the_member_name(world):
    _confirm_in_place_of_the_standbys(world, "n2")


def replaced_directory_returns(world):
    host = world.hosts["n2"]
    old_name = host.server.application_name
    world.wipe(host)
    wait(world, 1)
    world.until(lambda: world.problem() == "" and "n2" in state(world).sync_now.wanted.members, 40)
    _confirm_in_place_of_the_standbys(world, old_name)


def _confirm_in_place_of_the_standbys(world, name):
    world.outside.connect(name)
    delay_wal(world, world.hosts["n2"], world.hosts["n3"])
    wait(world, 0.8)
    fail_over(world)


def other_role_uses_a_listed_name(world):
    client = world.outside.connect(world.hosts["n2"].server.application_name, user="application")
    link = client.link
    assert link.priority
    world.until(lambda: not link.open_at_source, 1, "the foreign walsender is not terminated")
    wait(world, 1)
    assert "replication.foreign" in codes(world.hosts["n1"])


def old_directory_holds_the_slot(world):
    host = world.hosts["n2"]
    host.server.terminate_receiver()
    wait(world, 0.05)
    assert world.outside.connect(standby_name("n2", "replaced"), slot=slot_name("n2")).link is not None
    world.until(lambda: host.server.receiver is not None, 3, "the member does not get its slot back")


def subscriber_is_left_alone(world):
    link = world.outside.connect("subscription", user="application", slot="subscription").link
    wait(world, 5)
    assert link.open_at_source
    assert not codes(world.hosts["n1"])


def file_copy_streams_in_place_of_the_member(world, slot=""):
    server = world.hosts["n2"].server
    server.replay_blocked = "stuck"
    server.terminate_receiver()
    world.outside.connect(server.application_name, slot=slot)
    # After about 5 s it would also leave because the copy's walsender was terminated.
    world.until(lambda: "n2" not in state(world).sync_now.wanted.members, 4, "n2 stays in the synchronous set")


def file_copy_streams_in_place_of_the_only_standby(world):
    """An impersonated member leaves the set only if another one streams. One that does not stream always leaves."""
    third = world.hosts["n3"]
    third.postgres_stands_until_s = third.disk_stands_until_s = world.now_s + 100
    world.until(lambda: state(world).sync_now.wanted.members == {"n2"}, 20, "n3 is still synchronous")
    file_copy_streams_in_place_of_the_member(world, slot="appliance_n2")


# Snapshots (R13b, R12)


def _old_snapshot(world, host):
    snapshot = host.directory.snapshot()
    wait(world, 2 * NOTE_EVERY_S)
    assert progress.reached_lsn(state(world), host.name, snapshot.incarnation) > snapshot.wal.end_lsn
    return snapshot


def reverted_primary_returns_first(world):
    """n3 has no database running, so that it only serves as a witness."""
    first, second, third = world.hosts.values()
    snapshot = _old_snapshot(world, first)
    third.postgres_stands_until_s = third.disk_stands_until_s = world.now_s + 100
    world.power_off(second, restart=False)
    world.outside.restore(first, snapshot)
    world.start("n1")
    wait(world, 15)
    assert world.primary() is None, "the reverted directory runs as the primary"
    assert "member.reverted" in codes(first)
    recover(world)


def reverted_standby_votes(world):
    """Only n1 and n2 have the last commits. The reverted n2 must not help to elect n3."""
    first, second, third = world.hosts.values()
    snapshot = _old_snapshot(world, second)
    delay_wal(world, third)
    wait(world, 0.8)
    first.disk_stands_until_s = world.now_s + 1  # n1 must not vote before it loses power
    world.outside.restore(second, snapshot)
    first.server.end()
    world.until(lambda: state(world).election is not None, 1)
    world.power_off(first, restart=False)
    world.start("n2")
    wait(world, 12)
    assert world.primary() is None
    recover(world)


def reverted_asynchronous_primary_reboots(world):
    """Without synchronous standbys a primary restarts in place."""
    host = world.hosts["n1"]
    world.propose(world.leader(), SetConfig(state(world).config.version, {"synchronous_mode": "off"}))
    snapshot = _old_snapshot(world, host)
    assert not state(world).synchronous
    world.outside.restore(host, snapshot)
    world.start("n1")
    while not world.checks.opened and world.now_s < 60:
        assert host.server is None or host.server.standby, "the reverted directory starts as the primary"
        wait(world, 0.002)
    assert world.primary().host is not host


def running_primary_is_reverted(world):
    """A snapshot that includes memory: PostgreSQL keeps running, with less WAL."""
    host = world.hosts["n1"]
    count, server = len(_old_snapshot(world, host).wal.records), host.server
    for link in list(server.links):
        server.end_senders(pid=link.pid)
    server._end_sessions()
    server.wal.lose(count)
    server.released = server.replayed = count
    host.was_reverted = True
    world.until(lambda: not server.alive, 1, "the reverted primary keeps running")
    recover(world)


def recent_snapshot_is_elected(world):
    """The stated limit: the revert is not detected. The standby that has the lost commits must keep them."""
    first, second, third = world.hosts.values()
    logged = state(world).last_known
    world.until(lambda: state(world).last_known != logged, 2 * NOTE_EVERY_S)
    delay_wal(world, third)
    wait(world, 0.1)
    snapshot = first.directory.snapshot()
    wait(world, 0.7)
    world.power_off(second, restart=False)
    world.outside.restore(first, snapshot)
    lost = world.checks.missing_on_disk(first.directory.wal)
    assert lost
    world.checks.kept = [commit for commit in world.checks.kept if commit not in lost]
    world.start("n1")
    world.until(lambda: world.checks.newest_acknowledged > 1, 30)
    world.start("n2")
    wait(world, 15)
    assert all(record in second.directory.wal.records for _, record in lost), "the only copy of commits was rebuilt"
    assert second.server is None
    assert "member.orphaned_commits" in codes(second)


# Standbys that are slow to vote (R6)


def _block_replay(world, host, how):
    host.server.replay_blocked = how
    wait(world, 1)
    assert host.server.replayed < host.directory.wal.flushed


def slow_replay(world):
    slow = world.hosts["n2"]
    slow.replay_record_s = 5.0
    wait(world, 2)
    delay_wal(world, slow)  # a standby that is ahead has to win, however slow it is
    wait(world, 0.2)
    world.primary().end()
    world.hosts["n1"].disk_stands_until_s = world.now_s + 100
    world.until(lambda: state(world).appointment.epoch > 1, 1, "the election waits for replay")
    assert state(world).primary == "n3"
    recover(world)


def stuck_replay_on_both_standbys(world):
    for name in ("n2", "n3"):
        _block_replay(world, world.hosts[name], "stuck")
    fail_over(world, 40)
    assert world.counts["receiver terminated"]


def paused_replay_on_both_standbys(world):
    for name in ("n2", "n3"):
        _block_replay(world, world.hosts[name], "paused")
    fail_over(world, 10)


def no_standby_answers_sql(world):
    world.hosts["n2"].standby_refuses_sql = world.hosts["n3"].standby_refuses_sql = True
    fail_over(world)
    assert world.counts["promoted without SQL"]


def repairable_line_blocks_reloads(world):
    world.hosts["n2"].server.bad_line = "repairable"
    fail_over(world, 10)
    assert world.counts["configuration repaired"] == 1


def permanent_line_blocks_reloads(world):
    server = world.hosts["n2"].server
    server.bad_line = "permanent"
    world.until(lambda: state(world).settled and state(world).sync_now.wanted.members == {"n3"}, 20)
    fail_over(world)
    server.bad_line = ""
    recover(world)


# pg_ctl and crashes (R4, R11, R17)


def primary_is_restarted_by_hand(world):
    stray = world.outside.pg_ctl_restart(world.hosts["n1"])
    world.until(lambda: not stray.alive, 1, "a postmaster runs without the guard")
    recover(world)


def standby_is_promoted_by_hand(world):
    server = world.hosts["n2"].server
    world.outside.pg_ctl_promote(server.host)
    world.until(lambda: not server.alive, 3, "a second primary keeps running")
    assert world.counts["promoted by hand"] == 1
    recover(world)


def servers_are_restarted_by_hand_in_a_pause(world):
    pause(world)
    strays = [world.outside.pg_ctl_restart(world.hosts[name]) for name in ("n1", "n2")]
    wait(world, 10)
    assert all(stray.alive for stray in strays)
    assert "member.unmanaged" in codes(world.hosts["n2"])
    recover(world)


def restarted_standby_is_promoted_in_a_pause(world):
    pause(world)
    stray = world.outside.pg_ctl_restart(world.hosts["n2"])
    wait(world, 3)
    world.outside.pg_ctl_promote(stray.host)
    world.until(lambda: not stray.alive, 3, "a second primary keeps running")
    assert world.counts["promoted by hand"] == 1
    recover(world)


def reverted_primary_is_started_by_hand_in_a_pause(world):
    host = world.hosts["n1"]
    snapshot = _old_snapshot(world, host)
    pause(world)
    world.outside.restore(host, snapshot)
    world.start("n1")
    wait(world, 1)
    stray = world.outside.pg_ctl_start(host)
    world.until(lambda: not stray.alive, 2, "the reverted primary keeps running")
    recover(world)


def data_dir_holds_a_foreign_server(world):
    host = world.hosts["n3"]
    world.kill_node(host)
    world.wipe(host)
    host.notes = Notes()
    host.directory.fill("")
    host.directory.conf = Conf(admits=False)
    foreign = world.outside.pg_ctl_start(host)
    world.start("n3")
    wait(world, 8)
    assert foreign.alive, "the foreign server was stopped"
    assert "member.foreign_server" in codes(host)


def every_primary_crashes(world):
    for _ in range(CRASH_LOOP + 3):
        world.primary().end()
        wait(world, 0.5)
        world.until(lambda: world.problem() == "", 30)
    assert len(world.checks.opened) == CRASH_LOOP, "failovers are not damped"
    world.checks.finish(world.primary())


SCENARIOS = (
    copy_under_the_member_name,
    replaced_directory_returns,
    other_role_uses_a_listed_name,
    old_directory_holds_the_slot,
    subscriber_is_left_alone,
    file_copy_streams_in_place_of_the_member,
    file_copy_streams_in_place_of_the_only_standby,
    reverted_primary_returns_first,
    reverted_standby_votes,
    reverted_asynchronous_primary_reboots,
    running_primary_is_reverted,
    recent_snapshot_is_elected,
    slow_replay,
    stuck_replay_on_both_standbys,
    paused_replay_on_both_standbys,
    no_standby_answers_sql,
    repairable_line_blocks_reloads,
    permanent_line_blocks_reloads,
    primary_is_restarted_by_hand,
    standby_is_promoted_by_hand,
    servers_are_restarted_by_hand_in_a_pause,
    restarted_standby_is_promoted_in_a_pause,
    reverted_primary_is_started_by_hand_in_a_pause,
    data_dir_holds_a_foreign_server,
    every_primary_crashes,
)
