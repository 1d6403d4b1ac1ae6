"""Without writes, the rules reach a fixed point: none undoes another, and none repeats without effect."""

from random import Random

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.config import read_policy
from appliance.frozen import replace
from appliance.ha.agent.decide import decide
from appliance.ha.leader.plan import plan
from appliance.ha.model.actions import ApplySettings, Checkpoint
from appliance.ha.model.backup.archiving import ARCHIVE_SLOT
from appliance.ha.model.disk.storage import MIB, Room, refusing
from appliance.ha.model.linked.links import FEEDBACK_SLOT, SITE_SLOT
from appliance.ha.model.observation import PlaceSeen, StorageSeen
from appliance.ha.slots.actions import AdvanceSlots, CreateSlots, DropSlots
from tests.unit.cluster import sites
from tests.unit.cluster.building import LSN, NAMES, Tape, member, state, with_members
from tests.unit.ha.building import POLICY, SLOTS, heard, primary, report, senders, situation, some_state, standby

STEPS = 30
END_LSN = LSN + 1000 * MIB
AMOUNTS = [0, 20 * MIB, 100 * MIB, 300 * MIB]


def some_storage(random):
    free_mib = random.choice([10, 63, 80, 150, 250, 600])
    return StorageSeen(PlaceSeen(free_bytes=free_mib * MIB, total_bytes=700 * MIB))


def some_node(random):
    def some(names, share):
        return frozenset(name for name in sorted(names) if random.random() < share)

    seen = random.choice([primary, standby])()
    replayed_lsn = END_LSN - (random.choice(AMOUNTS) if seen.instance.in_recovery else 0)
    slots = some({*SLOTS, SITE_SLOT, FEEDBACK_SLOT, ARCHIVE_SLOT, "foreign"}, 0.8)
    idle = some(slots, 0.7)
    lost = some(idle, 0.1)
    instance = replace(
        seen.instance,
        lsn=END_LSN,
        replayed_lsn=replayed_lsn,
        redo_lsn=replayed_lsn - random.choice(AMOUNTS),
        oldest_lsn=LSN,
        slots=slots,
        idle_slots=idle,
        lost_slots=lost,
        doomed_slots=some(slots - lost, 0.1),
        slot_wal={name: random.choice(AMOUNTS) for name in sorted(slots - lost)},
        refuses_writes=random.random() < 0.5,
    )
    return replace(
        seen,
        instance=instance,
        storage=some_storage(random),
        away=dict.fromkeys(some({"pg3"}, 0.5), random.choice([99.0, 1e6])),
        slots_there={name: END_LSN - random.choice(AMOUNTS) for name in sorted(SLOTS)},
        checkpointed_s=60.0,
    )


def performed(server, action, storage):
    """Return PostgreSQL after an action. The free space stays the same, as when other files have taken it."""
    kept = dict(server.slot_wal)
    match action:
        case CreateSlots(names):
            kept |= dict.fromkeys(names, server.lsn - server.redo_lsn)
            return replace(
                server, slots=server.slots | {*names}, idle_slots=server.idle_slots | {*names}, slot_wal=kept
            )
        case DropSlots(names):
            gone = server.idle_slots & {*names}
            sets = {key: getattr(server, key) - gone for key in ("slots", "idle_slots", "lost_slots", "doomed_slots")}
            return replace(server, slot_wal={name: kept[name] for name in kept.keys() - gone}, **sets)
        case AdvanceSlots(targets):
            for name, lsn in targets:
                if name in server.idle_slots:
                    kept[name] = min(kept[name], server.lsn - min(lsn, server.replayed_lsn))
            return replace(server, slot_wal=kept)
        case Checkpoint() if server.in_recovery:
            return server  # the idle primary sends no checkpoint record
        case Checkpoint():
            return replace(
                server,
                redo_lsn=server.lsn,
                doomed_slots=frozenset(),
                idle_slots=server.idle_slots | server.doomed_slots,
                lost_slots=server.lost_slots | server.doomed_slots,
                slot_wal={name: kept[name] for name in kept.keys() - server.doomed_slots},
            )
        case ApplySettings():
            return replace(server, refuses_writes=refusing(server, Room(), storage).refuses_writes)
    raise AssertionError(f"a running, idle node has no reason for {action}")


@pytest.mark.parametrize("present", [state(), sites.linked()], ids=["alone", "linked"])
def test_an_idle_node_comes_to_rest(present):
    for seed in range(300):
        seen = some_node(Random(seed))
        for _ in range(STEPS):
            decision = decide(present, seen, POLICY)
            if not decision.actions:
                break
            for action in decision.actions:
                seen = replace(seen, instance=performed(seen.instance, action, seen.storage))
                if isinstance(action, Checkpoint):
                    seen = replace(seen, checkpointed_operation=action.operation)
        assert (decision.rule, decision.defects) == ("at_rest", ()), (seed, decision.because)


def test_a_restartpoint_for_another_purpose_is_not_followed_by_one_for_slots():
    seen = standby(storage=StorageSeen(PlaceSeen(free_bytes=150 * MIB, total_bytes=700 * MIB)))
    seen = replace(seen, instance=replace(seen.instance, doomed_slots=frozenset({"foreign"})))
    assert decide(state(), seen, POLICY).actions
    assert not decide(state(), replace(seen, checkpointed_operation="another"), POLICY).actions


def expect_leader_to_rest(present, reports, seed):
    for _ in range(STEPS):
        planned = plan(situation(present, reports, read_policy(present.config.document)))
        if not planned.commands:
            return
        for command in planned.commands:
            present = apply(present, command).state
    pytest.fail(f"seed {seed}: {planned}; refused: {apply(present, planned.commands[0]).refused}")


def test_the_choice_of_synchronous_standbys_comes_to_rest():
    names = (*NAMES, "pg4", "pg5")
    for seed in range(300):
        random = Random(seed)
        document = {
            "zones": ["a", "b", "c"],
            "synchronous_mode": random.choice(["on", "quorum"]),
            "synchronous_node_count": random.choice([1, 2, 3]),
            "synchronous_mode_strict": random.random() < 0.5,
            "synchronous_cross_site": random.choice([POLICY.synchronous_cross_site, "prefer_local", "prefer_remote"]),
        }
        present = state(config=replace(state().config, document=document))
        choices = {"zone": "abc", "sync_priority": [1, 1, 2], "replicatefrom": ["", "", "pg2"]}
        members = [member(name, tags={key: random.choice(among) for key, among in choices.items()}) for name in names]
        up = random.sample(names[1:], random.randint(0, 4))
        reports = heard(report("pg1", senders=senders(*up)), *(report(n, storage=some_storage(random)) for n in up))
        expect_leader_to_rest(with_members(present, *members), reports, seed)


def test_the_raft_leader_comes_to_rest_while_the_reports_stay_the_same():
    for seed in range(300):
        random = Random(seed)
        present = some_state(Tape(random.randbytes(120)))
        up = random.sample(NAMES, random.randint(0, 3))
        reports = heard(*(report(name, primary=name == present.primary) for name in up))
        expect_leader_to_rest(present, reports, seed)
