"""If `status` says "can lose 1", losing any one host leads to a primary that has every acknowledged commit.

A claim rests on reports, so it cannot cover what has only just happened. It is judged once the last impairment is
STALE_S old. The impairments stay in place until the end, and the host is lost in the instant of the claim.
"""

from collections import Counter
from random import Random

import pytest

from appliance.cluster.names import standby_name
from appliance.node.instance.watches.latent_faults import LOOK_AGAIN_S
from appliance.status import fault_tolerance
from tests.simulation.cluster.scenarios import healthy, wait
from tests.simulation.cluster.world import World, lines
from tests.simulation.raft.checks import Violation

STALE_S = LOOK_AGAIN_S + 3.0
"""The slowest periodic check of a node, and the time for its report to reach every member."""
RECOVERY_S = 60.0


def _block(how):
    return lambda world, host: setattr(host.server, "replay_blocked", how)


def _bad_line(kind):
    return lambda world, host: setattr(host.server, "bad_line", kind)


def _hang_data_disk(world, host):
    host.own_state_disk = True
    host.disk_stands_until_s = 1e9


IMPAIRMENTS = {
    "slow replay": lambda world, host: setattr(host, "replay_record_s", 0.08),
    "paused replay": _block("paused"),
    "stuck replay": _block("stuck"),
    "no SQL": lambda world, host: setattr(host, "standby_refuses_sql", True),
    "repairable line": _bad_line("repairable"),
    "permanent line": _bad_line("permanent"),
    "replaced directory": lambda world, host: world.outside.connect(standby_name(host.name, "replaced")),
    "plain name": lambda world, host: world.outside.connect(host.name),
    "hung disk": _hang_data_disk,
    "offline": lambda world, host: world.power_off(host, restart=False),
}


def judge(seed, impairments, victim, strict=False):
    """Impair the standbys, and lose `victim` if any node claims that it can be lost. Return whether one did."""
    with healthy(seed, synchronous_mode_strict=strict) as world:
        for name, kind in impairments.items():
            IMPAIRMENTS[kind](world, world.hosts[name])
        wait(world, STALE_S)
        shown = [
            host.node.loop.snapshots.present(host.clock()) for host in world.hosts.values() if host.node is not None
        ]
        if not any(fault_tolerance.can_lose(present) for present in shown):
            return False
        world.power_off(world.hosts[victim], restart=False)
        settled_s = world.now_s + 5
        problem = f"status said that {victim} can be lost with {impairments}, but no commit is acknowledged"
        world.until(lambda: world.checks.last_acknowledged_s > settled_s, RECOVERY_S, problem)
        world.checks.finish(world.primary())
        return True


@pytest.mark.parametrize("victim", ["n1", "n2", "n3"])
def test_a_claim_holds_for_every_host(victim):
    assert judge(1, {"n2": "stuck replay"}, victim)


@pytest.mark.slow
@pytest.mark.parametrize("kind", sorted(IMPAIRMENTS.keys() - {"stuck replay"}))  # the simulator measures no replay rate
def test_by_default_a_claim_needs_a_standby_that_follows_the_new_primary(kind):
    is_claimed = judge(1, {"n2": kind}, "n1", strict=None)
    assert not (is_claimed and kind in {"permanent line", "offline"})


def test_no_claim_is_made_when_no_standby_could_vote():
    assert not judge(1, {"n2": "permanent line", "n3": "permanent line"}, "n1")


def test_a_claim_without_the_dry_run_is_false(monkeypatch):
    monkeypatch.setattr(fault_tolerance, "takes_over", lambda *_: True)
    with pytest.raises(Violation, match="status said that n1 can be lost"):
        judge(1, {"n2": "permanent line", "n3": "permanent line"}, "n1")


@pytest.mark.slow
@pytest.mark.parametrize("kind", IMPAIRMENTS)
def test_claims_hold_with_two_impaired_standbys(kind):
    random, claims = Random(kind), Counter()
    for seed, other in enumerate(random.sample(sorted(IMPAIRMENTS), 2)):
        claims[judge(seed, {"n2": kind, "n3": other}, random.choice(("n1", "n1", "n2", "n3")))] += 1
    claims[judge(0, {"n2": kind}, "n1")] += 1
    # Without a third Raft voter nothing can be lost; with any other single impairment the claim is made.
    assert claims[True] == 0 if kind == "offline" else claims[True] >= 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("profile", ["disks", "quorum"])
def test_no_commit_is_lost_when_votes_bypass_the_data_disk(profile, seed):
    world = World(seed, profile)
    for host in world.hosts.values():
        host.own_state_disk = True
    result = world.run()
    assert result.violation is None, "\n".join(list(lines(result))[-60:])
