"""States and commands of a cluster in three zones: pg1 and pg2 east, pg3 and pg4 west, and the witness pg5."""

from appliance.cluster.apply import apply
from appliance.cluster.records import Config
from appliance.cluster.values import Election, LeaseStatus, NodeRole, Position
from appliance.cluster.zones.commands import BeginZoneFailover, DropLost, SetZoneOut
from appliance.frozen import replace
from tests.unit.cluster.building import AT, LSN, appoint, member, next_command, sync, synchronous, vote

ZONES = {"pg1": "east", "pg2": "east", "pg3": "west", "pg4": "west", "pg5": "third"}
ACCEPTED = {"synchronous_cross_site": "prefer_local", "zone_failover": {"after": "30s", "maximum_loss": "1kB"}}
BEHIND = LSN - 104
BEGIN = BeginZoneFailover("z1", 4, "pg3", Position(2, BEHIND), Position(2, LSN), "why", AT)
ELECT = appoint("pg3", vote("pg3", BEHIND), vote("pg4", BEHIND), wanted=sync(1, "pg4").wanted)


def stretched(*listed, settings=(), **changes):
    members = {
        name: member(name, NodeRole.WITNESS if zone == "third" else NodeRole.DATA, tags={"zone": zone})
        for name, zone in ZONES.items()
    }
    config = Config(1, {"zones": ["east", "west", "third"], **dict(settings)})
    return replace(synchronous(*listed or (sync(1, "pg2"),), members=members, config=config), **changes)


def east_lost(settings=ACCEPTED, **changes):
    """Commits waited for pg2 alone, the lease has expired, and election 5 is open."""
    vacant = {"epoch": 5, "lease": LeaseStatus.EXPIRED, "election": Election(5, "the lease is expired")}
    return stretched(settings=settings, **vacant | changes)


def after(present, *commands):
    for command in commands:
        applied = apply(present, command)
        assert applied.refused is None, applied.refused
        present = applied.state
    return present


def phases():
    return [stretched(), east_lost(), after(east_lost(), BEGIN), after(east_lost(), BEGIN, ELECT)]


def next_step(present, tape):
    zone = SetZoneOut(tape.pick("east", "west", "third", "north"), tape.pick(True, False))
    own = tape.pick(zone, zone, BEGIN, ELECT, DropLost(("z1",)), replace(BEGIN, id="z2", candidate=Position(2, 8)))
    return own if tape.pick(True, True, False) else next_command(present, tape)
