"""States and commands of a cluster that is demoted, follows a source, and is promoted again."""

from appliance.cluster.commands import Release, SetConfig
from appliance.cluster.standby.commands import AdoptHistory, ElectAfterDrain, NameStandbyLeader
from appliance.cluster.values import Position
from appliance.frozen import replace
from tests.unit.cluster.building import LSN, NAMES, SWITCH, appoint, next_command, sync, synchronous, vote
from tests.unit.cluster.zones import after

SECTION = {"host": "far1,far2", "primary_slot_name": "site_b"}
ANCESTORS = (Position(1, SWITCH), Position(2, LSN))


def configure(present, section):
    return SetConfig(present.config.version, {"ttl": "6s"} | ({"standby_cluster": section} if section else {}))


def writable():
    return synchronous()


def demoting(section=SECTION):
    return after(writable(), configure(writable(), section))


def stopped(section=SECTION):
    return after(demoting(section), Release(4, "pg1", "demotion", Position(2, LSN)))


def following(section=SECTION):
    """pg1 is the standby leader of epoch 5, and the source is on its timeline 2."""
    return after(stopped(section), NameStandbyLeader(4, "pg1"), AdoptHistory(5, 2, 2, ANCESTORS[:1]))


def draining():
    return after(following(), configure(following(), None))


def electing():
    return after(draining(), ElectAfterDrain(5))


def elect(present, name="pg2"):
    number = present.epoch
    votes = (replace(vote(each, LSN), election=number) for each in (name, "pg3"))
    return replace(
        appoint(name, *votes, wanted=sync(1, "pg3").wanted), election=number, timeline=present.highest_timeline + 1
    )


def phases():
    return [writable(), demoting(), stopped(), following(), draining(), electing()]


def next_step(present, tape):
    epoch, version = present.epoch - tape.pick(0, 0, 0, 1), present.config.version
    timeline = tape.pick(1, 2, 3)
    own = tape.pick(
        configure(present, tape.pick(SECTION, {"restore_command": "cp /archive/%f %p"}, None)),
        NameStandbyLeader(epoch, tape.pick(*NAMES, "pg9")),
        AdoptHistory(epoch, version, timeline, ANCESTORS[: timeline - 1], frozenset(NAMES[: tape.pick(0, 0, 1, 3)])),
        ElectAfterDrain(epoch),
        elect(present),
    )
    return own if tape.pick(True, False) else next_command(present, tape)
