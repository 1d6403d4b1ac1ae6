"""R25: a failover in one site counts the other site's WAL, and that site rewinds no acknowledged commit.

The primary writes a few records, which its two standbys and one member of the other site receive. The real `plan` and
`apply` elect its successor, and the real `rebuild` then decides about that member's directory.
"""

from functools import cache
from typing import NamedTuple

import pytest

from appliance.cluster.sites import steps as site_steps
from appliance.cluster.values import Position
from appliance.ha.agent import site_forks
from appliance.ha.agent.startup import automatic_loss, rebuild
from appliance.ha.leader.plan import plan
from appliance.ha.leader.sites import steps as leader_steps
from appliance.ha.model.actions import Rewind
from appliance.ha.model.linked.links import Progress
from tests.model.sites import search
from tests.unit.cluster.building import LSN, contested, vacant, vote
from tests.unit.cluster.standbys import ANCESTORS
from tests.unit.cluster.zones import after
from tests.unit.features.sites.building import now
from tests.unit.features.sites.test_facts import ABANDONED, FORK, beyond, forked, unopened, with_link
from tests.unit.ha.building import POLICY, heard, report

RECORDS, RECORD_BYTES = 2, 700_000
"""One record is within the default `maximum_lag_on_failover`, and two are not."""


class World(NamedTuple):
    written: int = 0
    pg2: int = 0
    pg3: int = 0
    remote: int = 0
    reported: int = 0
    """the remote member's position, as the link has delivered it"""
    fork: int | None = None
    lossless: bool = False
    directory: str = "in use"


class Failover:
    start = World()

    def __init__(self, *, synchronous):
        self.synchronous, self.outcomes = synchronous, set()
        self._elect, self._rebuild = cache(self._elect), cache(self._rebuild)

    def fault(self, world):
        self.outcomes.add(world.directory)
        if world.fork is None:
            return ""
        acknowledged = max(world.pg2, world.pg3) if self.synchronous else world.written
        if world.directory in {"rewound", "replaced"} and acknowledged > world.fork:
            return "the last copy of an acknowledged commit is discarded"
        return "the other site's WAL is ignored" if not self.synchronous and world.reported - world.fork > 1 else ""

    def steps(self, world):
        if world.fork is None:
            yield "the primary writes", world._replace(written=min(RECORDS, world.written + 1))
            yield from (
                (f"{name} receives", world._replace(**{name: world.written})) for name in ("pg2", "pg3", "remote")
            )
            yield "the link reports the position", world._replace(reported=world.remote)
            for voters in (("pg2",), ("pg2", "pg3")):
                elected = self._elect(tuple((name, getattr(world, name)) for name in voters), world.reported)
                yield f"{voters} vote", world._replace(**elected)
        elif world.remote > world.fork and world.directory == "in use":
            for link, peer in (
                ("current", Progress(lossless=(4,) * world.lossless)),
                ("0.2.0", Progress()),
                ("new", None),
            ):
                for silent_s in (0.1, 3.0, 31.0):
                    yield f"a rebuild with a {link} link", world._replace(directory=self._rebuild(peer, silent_s))

    def _elect(self, positions, reported):
        state, known = (
            with_link(contested() if self.synchronous else vacant()),
            Position(2, LSN + reported * RECORD_BYTES),
        )
        votes = (vote(name, LSN + records * RECORD_BYTES) for name, records in positions)
        reports = heard(*(report(each.node, lsn=each.position.lsn, streaming=False, vote=each) for each in votes))
        for _ in range(3):
            state = after(state, *plan(now(state, reports, known=known)).commands)
            if state.election is None:
                return {"fork": dict(positions)[state.primary], "lossless": bool(state.site.lossless)}
        return {}

    def _rebuild(self, peer, silent_s):
        seen = beyond(FORK + 8, peer=peer, silent_s=silent_s)
        if not (actions := rebuild(forked(), seen, POLICY).actions):
            return "in use"
        return "rewound" if isinstance(actions[0], Rewind) else "kept" if automatic_loss(forked(), seen) else "replaced"


@pytest.mark.parametrize(("synchronous", "outcomes"), [(True, {"kept", "rewound"}), (False, {"kept"})])
def test_no_state_discards_or_ignores_the_other_sites_commits(synchronous, outcomes):
    found = search(model := Failover(synchronous=synchronous))
    assert (found.fault, found.complete) == ("", True), found
    assert model.outcomes == {"in use", *outcomes}


@pytest.mark.parametrize(
    ("module", "rule", "answer", "harm"),
    [
        (site_steps, "_is_lossless", True, "discarded"),
        (site_forks, "_may_hold_commits", False, "discarded"),
        (leader_steps, "standby_position", None, "ignored"),
    ],
)
def test_omitting_a_rule_is_detected(monkeypatch, module, rule, answer, harm):
    monkeypatch.setattr(module, rule, lambda *_: answer)
    assert harm in search(Failover(synchronous=False)).fault


class UnrecordedPromotion(Failover):
    """The primary fails before the log has its promotion. A standby without a record is on the parent timeline."""

    def fault(self, world):
        return super().fault(world._replace(reported=0))

    def _elect(self, positions, reported):
        state = unopened(contested() if self.synchronous else vacant())
        start = state.appointment.start.lsn
        votes = (vote(name, start + records * 8, 2 if records else 1) for name, records in positions)
        reports = heard(*(report(each.node, lsn=each.position.lsn, streaming=False, vote=each) for each in votes))
        state = after(state, *plan(now(state, reports)).commands)
        if state.election is not None:
            return {}
        return {"fork": dict(positions)[state.primary], "lossless": bool(state.site.unconfirmed)}

    def _rebuild(self, peer, silent_s):
        seen = beyond(peer=peer and Progress(unconfirmed=(ABANDONED,) * len(peer.lossless)), silent_s=silent_s)
        return "kept" if automatic_loss(forked(ANCESTORS), seen) else "rewound"


@pytest.mark.parametrize("synchronous", [True, False])
def test_an_unrecorded_timeline_is_discarded_only_without_an_acknowledged_commit(monkeypatch, synchronous):
    found = search(model := UnrecordedPromotion(synchronous=synchronous))
    assert (found.fault, found.complete, "rewound" in model.outcomes) == ("", True, synchronous), found
    monkeypatch.setattr(site_steps, "_unconfirmed", lambda *_: ABANDONED)
    assert "discarded" in search(UnrecordedPromotion(synchronous=False)).fault
