"""R21: the logical slots in the cluster state and in the cluster configuration."""

from dataclasses import replace
from random import Random

import pytest

from appliance.cluster.codec import decode_command, decode_state, encode_command, encode_state
from appliance.cluster.commands import SetConfig
from appliance.cluster.config import read_policy
from appliance.cluster.config_input import changed, convert, problems
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.records import Config, Order, Right
from appliance.cluster.slots.commands import AdoptSlots, CancelReset, ForgetSlots
from appliance.cluster.slots.policy import LogicalPolicy
from appliance.cluster.slots.steps import KEPT_LIMIT
from appliance.cluster.slots.values import KeptSlot, LogicalSlots, SlotSpec
from appliance.ha.admission.config import config_checks
from appliance.node.runtime.state_machine import ClusterMachine
from tests.unit.cluster.backups import after, refusal
from tests.unit.cluster.building import AT, state

SPEC = SlotSpec("app", "pgoutput")
CDC = KeptSlot("cdc", "id1", SPEC, 16384)
ORDER = Order("anna", "unused", AT)
EMPTY = state(format=2)
ADOPT = AdoptSlots("pg1", 0, (CDC,), AT)
KEPT = after(EMPTY, ADOPT)
DROP, RESET, CANCEL = ForgetSlots(("id1",), order=ORDER), ForgetSlots(("id1",), True, ORDER), CancelReset("cdc", ORDER)
LOGICAL = {"type": "logical", "database": "app", "plugin": "pgoutput"}


def events(present):
    return [(event.kind, event.subject) for event in present.events]


def with_parameters(section="parameters", **given):
    return {"postgresql": {section: given}}


def failed(document, present=EMPTY):
    return "; ".join(c.detail for c in config_checks(present, document, None, Right.ADMIN) if not c.ok)


def test_an_adopted_slot_is_numbered_and_announced():
    assert KEPT.logical_slots == LogicalSlots({"cdc": replace(CDC, number=1)}, 1)
    assert events(KEPT) == [("slot.adopted", "cdc")]


def test_a_late_adoption_does_not_bring_a_dropped_slot_back():
    dropped = after(KEPT, DROP)

    assert dropped.logical_slots == LogicalSlots(adoptions=1)
    assert (dropped.events[-1].kind, dropped.events[-1].requester) == ("slot.dropped", "anna")
    assert refusal(dropped, ADOPT) == "slot.moved"


def test_adopting_a_kept_slot_again_changes_neither_its_number_nor_the_events():
    again = after(KEPT, replace(ADOPT, member="pg2", adoptions=1))
    assert (again.logical_slots.kept, again.events) == (KEPT.logical_slots.kept, KEPT.events)


def test_a_new_slot_under_a_kept_name_replaces_it_with_a_warning_and_outlives_a_late_drop():
    new = replace(CDC, id="id2")
    present = after(KEPT, AdoptSlots("pg2", 1, (new,), AT))

    assert present.logical_slots.kept == {"cdc": replace(new, number=2, recreated_at=AT)}
    assert events(present)[-1] == ("slot.recreated", "cdc")
    assert refusal(present, DROP) == "slot.unknown"


def test_a_reset_slot_is_remembered_until_it_is_adopted_again_or_given_up():
    reset = after(KEPT, RESET)
    again = after(reset, AdoptSlots("pg1", 1, (replace(CDC, id="id2"),), AT))

    assert reset.logical_slots == LogicalSlots({}, 1, {"cdc": SPEC})
    assert again.logical_slots == LogicalSlots({"cdc": replace(CDC, id="id2", number=2)}, 2)
    assert [kind for kind, _ in events(again)] == ["slot.adopted", "slot.reset", "slot.adopted"]
    assert after(reset, CANCEL).logical_slots == LogicalSlots(adoptions=1)
    assert refusal(again, CANCEL) == "slot.unknown"


def test_table_synchronization_slots_are_kept_without_events():
    present = after(EMPTY, replace(ADOPT, slots=(replace(CDC, name="pg_16400_sync_16390_7423"),)))
    assert len(present.logical_slots.kept) == 1
    assert events(after(present, DROP)) == []


def test_the_number_of_kept_slots_is_limited():
    many = tuple(replace(CDC, name=f"s{n}", id=f"s{n}") for n in range(KEPT_LIMIT))
    assert refusal(after(EMPTY, replace(ADOPT, slots=many)), replace(ADOPT, adoptions=1)) == "slot.too_many"


@pytest.mark.parametrize("command", [ADOPT, RESET, CANCEL], ids=lambda command: type(command).__name__)
def test_a_command_survives_the_log_and_needs_format_2(command):
    entry = encode_command(command)

    assert decode_command(entry) == command
    assert not ClusterMachine().objection(EMPTY, entry)
    assert ClusterMachine().objection(state(format=1), entry).startswith("format.ahead")


def test_kept_and_reset_slots_survive_a_snapshot():
    other = KeptSlot("audit", "id2", SlotSpec("app", "wal2json", two_phase=True), 5, declared=True)
    present = after(KEPT, RESET, AdoptSlots("pg2", 1, (other,), AT))
    assert decode_state(encode_state(present)) == present


def test_the_section_needs_format_2():
    change = SetConfig(1, {"logical_slots": {"adopt": False}})
    assert refusal(state(format=1), change) == "config.invalid"
    assert after(EMPTY, change).config.document == change.document


@pytest.mark.parametrize("name", ["adopt", "hold_back", "restart_standbys", "sync_subscriptions"])
def test_each_setting_is_on_until_it_is_turned_off(name):
    assert getattr(read_policy({}).logical, name) is True
    assert read_policy({"logical_slots": {name: False}}).logical == LogicalPolicy(**{name: False})


def test_declared_logical_slots_are_read_apart_from_physical_ones():
    slots = {"cdc": {"database": "app", "plugin": "pgoutput"}, "xa": LOGICAL | {"two_phase": "on"}, "barman": {}}
    policy = read_policy(convert({"slots": slots}).document)

    assert policy.logical.declared == {"cdc": SPEC, "xa": replace(SPEC, two_phase=True)}
    assert policy.slots == ("barman",)


@pytest.mark.parametrize(
    ("pattern", "kept"),
    [
        ({"name": "cdc"}, False),
        ({"type": "logical"}, False),
        ({"database": "app", "plugin": "pgoutput"}, False),
        ({"name": "other"}, True),
        ({"name": "cdc", "type": "physical"}, True),
        ({"database": "app", "plugin": "wal2json"}, True),
    ],
    ids=str,
)
def test_a_slot_is_ignored_if_every_key_of_a_pattern_matches(pattern, kept):
    assert read_policy({"ignore_slots": [pattern]}).logical.keeps("cdc", SPEC) is kept


def test_a_declared_slot_is_always_kept_and_a_reserved_one_never():
    document = {"slots": {"cdc": LOGICAL}, "ignore_slots": [{"name": "cdc"}], "logical_slots": {"adopt": False}}
    policy = read_policy(document).logical

    assert policy.keeps("cdc", SPEC)
    assert not policy.keeps("other", SPEC)
    assert not any(LogicalPolicy().keeps(name, SPEC) for name in ("appliance_seed_5", "citus_shard_move_slot_1"))


def test_patronis_name_for_hold_back_counts_unless_the_own_one_is_given():
    given = {"manage_synchronized_standby_slots": False}
    patched = changed({"logical_slots": {"adopt": False}}, given, whole=False)

    assert patched.document == {"logical_slots": {"adopt": False, "hold_back": False}}
    assert any("logical_slots.hold_back" in note for note in patched.notes)
    assert convert(given | {"logical_slots": {"hold_back": True}}).document == {"logical_slots": {"hold_back": True}}


@pytest.mark.parametrize(
    ("document", "problem"),
    [
        ({"slots": {"cdc": LOGICAL}}, "slots.cdc: a logical slot needs postgresql.parameters.wal_level"),
        ({"slots": {"cdc": LOGICAL}} | with_parameters("parameters_primary", wal_level="logical"), "wal_level"),
        ({"slots": {"appliance_cdc": LOGICAL}}, "are reserved"),
        ({"slots": {"cdc": LOGICAL | {"two_phase": "maybe"}}}, "two_phase: 'maybe' is neither"),
        ({"slots": {"cdc": {"type": "physical", "two_phase": True}}}, "a physical slot has no"),
        ({"logical_slots": {"adopt": 7}}, "logical_slots.adopt"),
        ({"logical_slots": {"keep": True}}, "logical_slots.keep"),
        (with_parameters(sync_replication_slots="on"), "sync_replication_slots"),
        (with_parameters("parameters_standby", Sync_Replication_Slots="on"), "sync_replication_slots"),
        (with_parameters(synchronized_standby_slots="pg2"), "synchronized_standby_slots"),
        (with_parameters(idle_replication_slot_timeout="1h"), "idle_replication_slot_timeout"),
    ],
)
def test_a_configuration_that_would_break_logical_slots_is_refused(document, problem):
    assert problem in failed(document)


def test_competing_parameters_may_be_off_and_an_old_problem_blocks_no_other_change():
    off = with_parameters(wal_level="logical", sync_replication_slots="off", idle_replication_slot_timeout="0min")
    old = {"slots": {"cdc": LOGICAL}}

    assert failed(off | old) == ""
    assert failed(old | {"ttl": "8s"}, replace(EMPTY, config=Config(1, old))) == ""


def test_max_replication_slots_must_leave_room_for_kept_slots_and_their_seeds():
    assert failed(with_parameters(max_replication_slots=5)) == ""
    assert "at least 6" in failed(with_parameters(max_replication_slots=5), KEPT)


def anything(random, depth):
    keys = ("cdc", "appliance_x", "name", "type", "database", "plugin", "two_phase", "cluster_type", "adopt", "", "A.b")
    plain = (None, True, 0, -1.5, "", "on", "logical", "physical", "standby", "app", "\0", "ü" * 70, LOGICAL, [], {})
    kind = random.randrange(5) if depth else 0
    if kind < 2:
        return random.choice(plain)
    items = [anything(random, depth - 1) for _ in range(random.randrange(4))]
    return items if kind == 2 else {random.choice(keys): item for item in items}


@pytest.mark.parametrize("seed", range(3))
def test_any_slot_settings_are_either_usable_or_a_configuration_error(seed):
    random, usable = Random(seed), []
    for _ in range(1000):
        key = random.choice(("slots", "ignore_slots", "logical_slots", "manage_synchronized_standby_slots"))
        given = {key: anything(random, 3)}
        for converts in (False, True):
            try:
                document = convert(given).document if converts else given
                problems(document)
                policy = read_policy(document).logical
            except ConfigError:
                usable.append(False)
            else:
                usable.append(True)
                assert isinstance(policy.keeps("cdc", SPEC), bool), given
                assert all(isinstance(spec.database + spec.plugin, str) for spec in policy.declared.values()), given
    assert 100 < sum(usable) < len(usable) - 100
