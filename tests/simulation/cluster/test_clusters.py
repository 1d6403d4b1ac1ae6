"""Whole clusters: nothing acknowledged is lost, never two primaries, and one soon after everything has broken.

A run that fails is shown by `./dev simulate --cluster --trace SEED --profile PROFILE`.

Tried with mutants, and noticed within 84 runs each: one vote less than R7 asks, a union that is only the newest set
(R8), votes of standbys that still receive (R6), no step (a) (T7), a candidate that is behind, an opening with another
synchronous set (T9), a PostgreSQL that is not appointed and waits for nobody, a lease twice as long, deposing after
half a ttl, an election while the lease is held, any lag (R10), diverged WAL that follows, no placeholders (R14), no
guard. A deadline that goes before the log says so (R17): in 9 of 300. A gate that is always open (R5a): in 3 of 200
runs of `readers`. Of equals one whose disk is fuller: in 2 of 20 runs of `disks`. A guard that is half a second late
(R4): by the directed tests. Not noticed in 60 to 90 runs: walsenders that are not waited for (R8 b), an appointment
without what was before (R7a), a pledged standby that follows: those need directed traces. Nor a guard that takes an
epoch which is over: no node asks for one, see tests/unit/guard/test_deadline.py.
"""

from collections import Counter
from dataclasses import replace
from functools import cache

import pytest

from appliance.cluster.commands import SetConfig
from tests.simulation.cluster.profiles import FAULTS, PROFILES, Profile
from tests.simulation.cluster.world import World, lines
from tests.suite.seeds import portions

SEEDS = 15
"""Of each profile; the gate runs a sample. More: `./dev simulate --cluster --seeds A..B`."""


@cache
def checked(seed, profile):
    """Run a seed once for all tests: it always gives the same result."""
    result = World(seed, profile).run()
    assert result.violation is None, "\n".join(list(lines(result))[-80:])
    return result


@pytest.mark.parametrize("seeds", portions(SEEDS, in_the_gate=1))
@pytest.mark.parametrize("profile", PROFILES)
def test_nothing_is_lost_and_there_is_a_primary_soon_after_healing(profile, seeds):
    for seed in seeds:
        checked(seed, profile)


@pytest.mark.parametrize(
    ("seed", "profile"),
    [
        pytest.param(110655196572, "operators", id="the election needs a reverted primary"),
        pytest.param(110655196582, "modes", id="an asynchronous primary loses its guard and its node"),
        pytest.param(110655198324, "priority", id="an isolated former primary loses its data directory"),
        pytest.param(110655196087, "five-hosts", id="the standby with the fitter disk is still in recovery"),
        pytest.param(788448296719, "refusals", id="the first checkpoint fails for over ten seconds"),
        pytest.param(828180791073, "asynchronous", id="a host freezes when its lease has nearly expired"),
        pytest.param(821011449821, "few", id="a thawed primary sees that its successor has no standby"),
    ],
)
def test_a_rare_situation_is_no_violation(seed, profile):
    checked(seed, profile)


def test_one_seed_is_one_run():
    once, again, other = checked(0, "modes"), World(0, "modes").run(), checked(1, "modes")
    assert once == again
    assert once.digest != other.digest


def test_every_fault_comes_and_primaries_change():
    missing = Counter([f"fault {kind}" for kind in FAULTS], promotions=21, acknowledged=1001, rewind=1, clone=1)
    missing -= checked(0, "clocks").counts
    for seed in range(12):
        if missing:
            missing -= checked(seed, "modes").counts
    assert not missing


def test_starts_checkpoints_promotions_and_slots_are_refused():
    missing = Counter(["start failed", "checkpoint failed", "promotion refused", "slot refused"])
    for seed in range(12):
        if missing:
            missing -= checked(seed, "refusals").counts
    assert not missing


def test_the_rules_of_storage_act_where_disks_hang_and_fill_up():
    missing = {f"rule {rule}" for rule in ("give_up_stalled", "await_disk", "refuse_writes")}
    missing |= {"put off for the disk", "writes refused for want of room", "elections between unlike disks"}
    for seed in range(12):
        if missing:
            missing -= set(+checked(seed, "disks").counts)
    assert not missing


def alone(world, host):
    """From now on it hears nothing, not even what was under way."""
    for other in world.hosts:
        if other != host.name:
            for pair in ((host.name, other), (other, host.name)):
                world.network.reset(*pair, lost=True)
                world.network.cut(*pair)


def of_mode(mode, **document):
    return Profile("directed", document={"synchronous_mode": mode, "synchronous_mode_strict": False, **document})


@pytest.mark.gate("R3")
def test_r3_a_shorter_ttl_does_not_shorten_a_lease_that_was_granted_before():
    """The primary is cut off and its node process frozen just before ttl goes from 20 s to 6 s: its guard has 20."""
    world = World(1, "directed", profile=of_mode("off", ttl="20s"))
    with world.formed():
        host = world.primary().host
        alone(world, host)
        host.agent_stands_until_s = world.now_s + 100
        world.until(lambda: world.leader() is not None and world.leader().name != host.name, 20)
        command = SetConfig(world.leader().view().state.config.version, {**world.profile.document, "ttl": "6s"})
        world.propose(world.leader(), command)
        world.until(lambda: world.primary() is not None and world.primary().host is not host, 60)
        assert host.fenced_epoch == 1


def test_r8_a_simulated_walsender_counts_by_new_settings_before_it_hears_its_standby():
    """As PostgreSQL's (WalSndLoop): else (b) of R8 proves nothing here."""
    world = World(1, "directed", profile=of_mode("quorum"))
    with world.formed():
        server = world.primary()
        link, heard = server.links[0], server.links[0].flushed
        link.unread = True
        server._hear(link, heard + 1)
        assert link.flushed == heard
        server._reload_sender(link)
        assert (link.flushed, link.conf) == (heard + 1, server.directory.conf)


def test_r9_a_primary_that_is_cut_off_acknowledges_nothing_whatever_its_clock_says():
    """Its clock stands, so its guard never fences it; the others go on and nothing of theirs is lost."""
    world = World(1, "directed", profile=replace(of_mode("quorum"), clocks_lie=True))
    with world.formed():
        old = world.primary()
        alone(world, old.host)
        old.host.set_rate(0.001)
        world.until(lambda: world.checks.newest_acknowledged > 1, 20)
        assert old.writable
        assert old.waiting
        world.schedule.run(world.now_s + 20)
        assert old.writable
        world.faults.heal()
        world.until(lambda: world.problem() == "", 30)
        assert not old.alive


def test_r9_an_appointed_node_that_stood_while_it_was_promoted_opens_late_and_acknowledges_nothing():
    """Found by the profile `strict`: others were elected meanwhile, and its lease is not over."""
    world = World(1, "directed", profile=of_mode("quorum", ttl="20s"))
    with world.formed():
        world.until(lambda: world.problem() == "", 20)
        world.primary().end()
        while not (late := [host for host in world.hosts.values() if promotes(host, 2)]):
            world.schedule.run(world.now_s + 0.002)
        (late,) = late
        late.agent_stands_until_s = late.postgres_stands_until_s = world.now_s + 8
        world.until(lambda: world.checks.newest_acknowledged > 2, 20)
        assert 2 not in world.checks.opened
        world.until(lambda: 2 in world.checks.opened, 20)
        assert world.counts["opened late"] == 1
        world.until(lambda: world.problem() == "", 30)
        assert world.checks.newest_acknowledged > 2
        world.checks.finish(world.primary())


def test_r14_a_standby_that_was_told_of_a_timeline_which_never_became_history_comes_back():
    """Its primary of timeline 2 was lost at once; the next one, which had not been told, left timeline 1."""
    assert any(comes_back_though_told_of_a_dead_timeline(seed) for seed in range(1, 9))


def comes_back_though_told_of_a_dead_timeline(seed):
    """False where the very one that was told is elected next: of equals the first by name."""
    world = World(seed, "directed", profile=Profile("directed", hosts=5, document=of_mode("quorum").document))
    with world.formed():
        world.until(lambda: world.problem() == "", 20)
        first = world.primary().host
        world.power_off(first, restart=False)
        while not (told := [host for host in world.hosts.values() if host.server and host.server.target == 2]):
            world.schedule.run(world.now_s + 0.0005)
        stuck, second = told[0].server, world.hosts[told[0].server.upstream]
        if told[0].name == min(world.hosts.keys() - {first.name, second.name}):
            return False
        alone(world, second)
        world.power_off(second, restart=False)
        world.until(lambda: world.counts["stuck on a dead timeline"], 30)
        world.faults.heal()
        for host in (first, second):
            world.start(host.name)
        world.until(lambda: world.problem() == "", 60)
        assert not stuck.alive
        return True


def test_r14_a_promotion_that_dies_between_its_history_and_its_first_record_is_not_tried_for_ever():
    """Its timeline is used up, and PostgreSQL comes back as a standby at the end of the one before."""
    world = World(1, "directed", profile=of_mode("quorum"))
    with world.formed():
        world.until(lambda: world.problem() == "", 20)
        world.power_off(world.primary().host, restart=False)
        servers = [host.server for host in world.hosts.values() if host.server is not None]
        while not (begun := [server for server in servers if server.standby and 2 in server.wal.parents]):
            world.schedule.run(world.now_s + 0.0005)
        begun[0].end()
        world.until(lambda: world.primary() is not None and world.primary().writable, 30)


def promotes(host, epoch):
    return host.node is not None and host.node.loop.decisions.last == (
        "promote",
        f"elected primary of epoch {epoch}: promoting",
    )


@pytest.mark.gate("R4")
def test_r4_a_guard_alone_ends_a_primary_before_its_lease_does():
    """Its node process stands; `Checks` judges every session that is served until then."""
    world = World(1, "directed", profile=of_mode("off"))
    with world.formed():
        world.until(lambda: world.problem() == "", 20)
        old = world.primary()
        old.host.agent_stands_until_s = world.now_s + 100
        reads = world.counts["reads"]
        world.until(lambda: not old.alive, 20)
        assert old.host.fenced_epoch == 1
        assert world.counts["reads"] > reads


def test_r4_a_primary_that_lost_power_when_it_had_opened_and_returns_cut_off_blocks_nobody():
    world = World(1, "directed", profile=of_mode("off"))
    with world.formed():
        world.power_off(world.primary().host, restart=False)
        world.until(lambda: world.checks.opened, 30)
        host = next(iter(world.checks.opened.values())).host
        world.power_off(host)
        alone(world, host)
        world.until(lambda: host.node is not None, 60)
        world.schedule.run(world.now_s + 15)
        world.faults.heal()
        world.until(lambda: world.problem() == "", 60)


def vouched(hosts=4, **document):
    """Commits wait for one of several, so that a majority can be lost beside the primary and that one."""
    document = {"synchronous_mode": "on", "failsafe_mode": True, **document}
    return World(1, "directed", profile=Profile("directed", hosts=hosts, document=document))


def parts(world):
    """The primary's host, that of its one synchronous standby, and the others."""
    world.until(lambda: world.problem() == "" and world.leader().view().state.sync_now.wanted.failsafe, 20)
    (chosen,) = world.leader().view().state.sync_now.wanted.members
    primary = world.primary().host
    rest = [host for host in world.hosts.values() if host not in (primary, world.hosts[chosen])]
    return primary, world.hosts[chosen], rest


def test_r16_a_primary_goes_on_without_a_quorum_as_long_as_its_synchronous_standby_promises():
    world = vouched()
    with world.formed():
        primary, standby, rest = parts(world)
        for host in rest:
            world.power_off(host, restart=False)
        world.schedule.run(world.now_s + 60)
        assert world.primary() is primary.server
        assert world.now_s - world.checks.last_acknowledged_s < 1
        standby.agent_stands_until_s = world.now_s + 100
        world.schedule.run(world.now_s + 6)
        assert standby.server.alive
        assert world.primary() is None, "nobody vouches for it any more"
        world.faults.heal()
        world.until(lambda: world.problem() == "", 60)
        assert world.checks.opened, "an epoch that was fenced is not resumed"


def test_r16_without_failsafe_mode_a_primary_without_a_quorum_stops():
    world = vouched(failsafe_mode=False)
    with world.formed():
        world.until(lambda: world.problem() == "", 20)
        primary = world.primary().host
        (chosen,) = world.leader().view().state.sync_now.wanted.members
        for name, host in world.hosts.items():
            if name not in (primary.name, chosen):
                world.power_off(host, restart=False)
        world.schedule.run(world.now_s + 6)
        assert world.primary() is None


def test_r16_a_majority_elsewhere_elects_nobody_while_the_primary_goes_on():
    world = vouched(hosts=5)
    with world.formed():
        primary, standby, rest = parts(world)
        for host in rest:
            for other in (primary, standby):
                world.network.cut(host.name, other.name)
                world.network.cut(other.name, host.name)
        world.schedule.run(world.now_s + 40)
        assert world.primary() is primary.server
        assert world.now_s - world.checks.last_acknowledged_s < 1
        assert world.leader().name in {host.name for host in rest}
        world.faults.heal()
        world.until(lambda: world.problem() == "", 60)


def test_r16_a_standby_that_hears_the_raft_leader_promises_nothing():
    """The primary alone is cut off from the raft leader: others are elected as soon as without failsafe_mode."""
    world = vouched()
    with world.formed():
        primary, standby, rest = parts(world)
        if world.leader().name == standby.name:
            world.leader().transfer(rest[0].name, 2.0)
            world.until(lambda: world.leader().name == rest[0].name, 5)
        for host in rest:
            world.network.cut(host.name, primary.name)
            world.network.cut(primary.name, host.name)
        world.until(lambda: world.checks.opened, 10)
        assert standby.notes.promised_epoch == 0
        world.faults.heal()
        world.until(lambda: world.problem() == "", 60)


def settled(mode, **document):
    """A cluster where all is well, to be entered with `formed`."""
    return World(1, "directed", profile=of_mode(mode, **document))


def fill(host):
    host.disk_full_until_s, host.full_floors = 1e9, 0.5


@pytest.mark.parametrize("mode", ["off", "quorum"])
def test_r11_a_primary_whose_disk_hangs_lets_another_one_take_over(mode):
    world = settled(mode)
    with world.formed():
        world.until(lambda: world.problem() == "", 20)
        old = world.primary().host
        old.disk_stands_until_s = world.now_s + 100
        world.schedule.run(world.now_s + 11)
        assert world.primary().host is old, "it may come back"
        world.until(lambda: world.checks.newest_acknowledged > 1, 10)
        assert world.counts["rule give_up_stalled"] == 1
        world.faults.heal()
        world.until(lambda: world.problem() == "", 60)


@pytest.mark.parametrize("long_s", [2.6, 4.0, 7.0, 13.0])
@pytest.mark.parametrize("whose", ["the raft leader's", "the primary's", "a follower's"])
@pytest.mark.parametrize("mode", ["off", "quorum"])
def test_r3_a_journal_that_hangs_anywhere_costs_no_primary_its_lease(mode, whose, long_s):
    """Its node goes on meanwhile, and by what it sees it leads Raft still, where nobody renews any more."""
    world = settled(mode)
    with world.formed():
        world.until(lambda: world.problem() == "", 20)
        primary = world.primary()
        world.until(lambda: world.leader() is not None and world.leader().host is not primary.host, 20)
        leader = world.leader().host
        (other,) = set(world.hosts.values()) - {leader, primary.host}
        host = {"the raft leader's": leader, "the primary's": primary.host}.get(whose, other)
        host.journal_stands_until_s = world.now_s + long_s
        world.schedule.run(world.now_s + long_s + 8)
        assert world.primary() is primary
        assert world.checks.opened == {}, "nobody else was elected meanwhile"
        world.until(lambda: world.problem() == "", 20)


def test_a_primary_whose_disk_hangs_stays_while_all_others_are_full():
    world = settled("quorum")
    with world.formed():
        world.until(lambda: world.problem() == "", 20)
        old = world.primary().host
        for host in world.hosts.values():
            if host is not old:
                fill(host)
        world.schedule.run(world.now_s + 2)
        old.disk_stands_until_s = world.now_s + 30
        world.schedule.run(world.now_s + 29)
        assert world.primary().host is old
        world.faults.heal()
        world.until(lambda: world.problem() == "", 60)


def test_who_was_appointed_and_whose_disk_hangs_before_it_opens_passes_on():
    world = settled("off")
    with world.formed():
        world.until(lambda: world.problem() == "", 20)
        world.power_off(world.primary().host, restart=False)
        while not (heirs := [host for host in world.hosts.values() if appointed(host, 2)]):
            world.schedule.run(world.now_s + 0.0005)
        (heir,) = heirs
        heir.disk_stands_until_s = world.now_s + 100
        heir.agent_stands_until_s = world.now_s + 2.2
        world.until(lambda: world.checks.opened, 15)
        assert world.counts["rule pass_on"] == 1
        assert 2 not in world.checks.opened
        assert world.primary().host is not heir


def appointed(host, epoch):
    held = host.node.replica.view().state.appointment if host.node is not None else None
    return held is not None and (held.epoch, held.node) == (epoch, host.name)


def test_r7_a_standby_whose_disk_is_full_does_not_win_though_it_is_ahead():
    """Commits wait for both, so that the other one has all that was acknowledged."""
    world = settled("quorum", synchronous_node_count=2)
    with world.formed():
        world.until(lambda: world.problem() == "", 20)
        old = world.primary().host
        full, behind = (host for host in world.hosts.values() if host is not old)
        fill(full)
        world.schedule.run(world.now_s + 2)
        world.network.cut(old.name, behind.name)
        world.schedule.run(world.now_s + 0.5)
        assert len(full.directory.wal.records) > len(behind.directory.wal.records)
        world.power_off(old, restart=False)
        world.network.mend(old.name, behind.name)
        world.until(lambda: world.checks.opened, 20)
        assert world.primary().host is behind
        assert world.counts["passed over for its disk"] > 0
