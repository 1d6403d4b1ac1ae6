"""`apply`, `plan` and `decide` raise for no sequence of the commands of all features and configuration changes."""

from dataclasses import replace
from random import Random

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.codec import decode_state, encode_state
from appliance.cluster.commands import RaiseFormat, SetConfig
from appliance.cluster.config import merged, policy_in_force
from appliance.cluster.state import FORMAT
from appliance.ha.agent.decide import decide
from appliance.ha.leader.plan import RULES
from tests.suite.seeds import portions
from tests.unit.cluster import adoptions, citus, sites, standbys, upgrades, zones
from tests.unit.cluster.building import Tape, next_command
from tests.unit.cluster.recorded_formats import STARTS
from tests.unit.ha.building import ALL, primary, situation, standby, stopped

FEATURES = (adoptions, upgrades, zones, standbys, sites, citus)
STEPS = 30
PATCHES = (
    {"backup": {"enabled": True}, "postgresql": None},
    {"backup": None, "postgresql": {"parameters": {"archive_timeout": "60s"}}},
    {"synchronous_mode": "off", "postgresql": {"parameters": {"synchronous_commit": "local"}}},
    {"synchronous_mode": "on", "postgresql": None},
    {"synchronous_mode_strict": True, "failsafe_mode": True},
    {"standby_cluster": {"host": "source"}, "backup": None},
    {"standby_cluster": None},
    {"site_failover": {"after": "60s"}},
    {"citus": {"group": 0, "databases": ["app"]}},
    {"citus": None, "zones": None, "zone_failover": None},
    {"databases": {"app": {"absent": True}}},
    {"slots": {"feed": {"type": "logical", "database": "app", "plugin": "pgoutput"}}},
)
NODES = (primary(), standby(), stopped(primary()), stopped(standby("pg3")))


def configuration(state, tape):
    earlier = tape.pick(*(state.config,) * 8, *state.configs[-2:])
    return SetConfig(state.config.version, merged(earlier.document, tape.pick(*PATCHES)))


def planned(state, tape):
    """Run every rule, also those that an earlier one would hide."""
    policy, waited_s = policy_in_force(state), tape.pick(0.1, 1000.0)
    ages = dict.fromkeys(("confirmed_s", "election_s", "phase_s", "noted_s"), waited_s)
    now = situation(state, tape.pick(ALL, ALL, {}), policy, waits_s={o.id: waited_s for o in state.under_way}, **ages)
    decide(state, tape.pick(*NODES), policy)
    return [command for rule in RULES if (answer := rule(now)) for command in answer.commands]


def walk(state, own, tape):
    """Return the number of commands that were applied."""
    count, commands = 0, []
    for _ in range(STEPS):
        choose = tape.pick(own, own, own, configuration, tape.pick(*FEATURES).next_step if state.initialised else own)
        command = tape.pick(*(choose(state, tape),) * 3, *commands)
        if not isinstance(command, RaiseFormat) and (applied := apply(state, command)).refused is None:
            state, count = applied.state, count + 1
            commands = planned(state, tape)
    assert decode_state(encode_state(state)).config.version == state.config.version
    return count


@pytest.mark.parametrize("seeds", portions(100))
def test_no_rule_raises(seeds):
    starts = [(start, next_command) for start in STARTS]
    starts += [(start, feature.next_step) for feature in FEATURES for start in feature.phases()]
    for seed in seeds:
        tape = Tape(Random(seed).randbytes(200_000))
        applied = sum(walk(replace(start, format=tape.pick(2, FORMAT)), own, tape) for start, own in starts)
        assert applied > len(starts) * STEPS / 10


@pytest.mark.parametrize("seeds", portions(20))
def test_an_upgrade_and_its_rollback_raise_under_no_configuration(seeds):
    for seed in seeds:
        tape = Tape(Random(seed).randbytes(10_000))
        for _ in range(15):
            state = upgrades.phases()[0]
            for command in upgrades.COMMANDS:
                state = apply(state, configuration(state, tape)).state
                current = {"config_version": state.config.version} if command is upgrades.COMMANDS[0] else {}
                applied = apply(state, replace(command, **current))
                assert applied.refused is None or applied.state is state
                planned(state := applied.state, tape)
