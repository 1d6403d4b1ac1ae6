"""What `status` claims about commits and about the loss of nodes comes from the members' reports."""

import pytest

from appliance.cluster.config import read_policy
from appliance.cluster.records import Config
from appliance.cluster.state import FORMAT
from appliance.frozen import replace
from appliance.ha.model.observation import Alert, Durability
from appliance.ha.model.reports import Backlog, CertificateSeen, Lag, ReportSeen
from appliance.status import durability, fault_tolerance
from appliance.status.current import CurrentStatus
from appliance.status.following import following_findings
from tests.unit.api.building import published, report, state
from tests.unit.cluster.building import sync
from tests.unit.ha.building import GOES_ON_ALONE, senders

BOTH = (sync(1, "pg2", "pg3"),)
WAITS = Durability(waits=True)


def present(listed=BOTH, verified=WAITS, **standbys):
    own = report("pg1", primary=True, durability=verified, senders=senders("pg2", "pg3"))
    reports = {name: ReportSeen(report(name, **standbys.get(name, {})), 0.3) for name in ("pg2", "pg3")}
    agreed = state(sync=listed, config=Config(1, {}))
    return CurrentStatus(published(state=agreed, report=own, reports=reports, policy=GOES_ON_ALONE), 0.0)


@pytest.mark.parametrize(
    ("verified", "claim"),
    [
        (Durability(waits=True), "are synchronous"),
        (None, "are not verified to be synchronous"),
        (Durability(waits=False), "are not verified to be synchronous"),
        (Durability(True, "fsync = off"), "are not durable: fsync = off"),
        (Durability(True, "", ("a", "b")), "are synchronous, except for a, b"),
        (Durability(True, "", tuple("abcde")), "are synchronous, except for a, b, c and 2 more"),
    ],
)
def test_the_claim_follows_the_running_primary(verified, claim):
    assert durability.claim(present(verified=verified)) == claim


def test_the_first_synchronous_set_is_not_claimed_before_it_is_final():
    assert not durability.verified(present((sync(0), sync(1, "pg2", version=2))))
    assert durability.claim(present((sync(0),))) == "are asynchronous"


@pytest.mark.parametrize(
    "problem", [{"unfit": "a refused line"}, {"reverted": True}, {"running": False}, {"incarnation": "other"}]
)
def test_a_standby_that_could_not_vote_matters_only_in_the_synchronous_set(problem):
    assert fault_tolerance.can_lose(present()) == 1
    assert fault_tolerance.can_lose(present(pg3=problem)) == 0
    assert fault_tolerance.can_lose(present((sync(1, "pg2"),), pg3=problem)) == 1


@pytest.mark.parametrize("verified", [Durability(waits=False), Durability(True, "fsync = off")])
def test_no_node_can_be_lost_while_commits_are_not_durable(verified):
    assert fault_tolerance.can_lose(present(verified=verified)) == 0


@pytest.mark.parametrize(("document", "spare"), [({}, 0), ({"synchronous_mode_strict": False}, 1)])
def test_a_standby_whose_replay_stands_still_could_not_confirm_the_next_primarys_commits(document, spare):
    shown = present(pg3={"replayed_lsn": 1, "lag": Lag(Backlog(), Backlog(waited_s=60.0))})
    agreed = replace(shown.state, format=FORMAT, config=Config(2, document))
    again = replace(shown.snapshot, state=agreed, policy=read_policy(document))
    assert fault_tolerance.can_lose(CurrentStatus(again, 0.0)) == spare


TRUSTING = CertificateSeen("", issuer="new", trusts=("old", "new"))
CONNECTED = {"pg2": {"peers": frozenset({"pg1", "pg3"})}, "pg3": {"peers": frozenset({"pg1", "pg2"})}}


@pytest.mark.parametrize(
    ("standbys", "named"),
    [
        (CONNECTED, None),
        ({"pg2": {"peers": frozenset({"pg1"})}}, None),  # pg3 has an earlier release, or has just connected
        ({name: {"peers": frozenset({"pg1"})} for name in CONNECTED}, "pg2 and pg3 are not connected"),
        ({"pg2": {"certificate": TRUSTING}, "pg3": {"certificate": replace(TRUSTING, issuer="intermediate")}}, None),
        (
            {
                "pg2": {"certificate": TRUSTING},
                "pg3": {"certificate": replace(TRUSTING, issuer="old", trusts=("old",))},
            },
            "pg3 does not trust the CA of pg2",
        ),
        ({"pg3": {"certificate": replace(TRUSTING, usable=False)}}, ""),
        ({"pg3": {"alerts": (Alert("member.foreign_passwords", "", ""),)}}, ""),
        ({"pg3": {"alerts": (Alert("config.read_only", "", ""),)}}, ""),
        ({"pg3": {"alerts": (Alert("member.port_closed", "", "", subject="pg2"),)}}, ""),
    ],
)
def test_a_member_that_could_not_follow_is_named_and_not_counted(standbys, named):
    found = present(**standbys)
    assert fault_tolerance.can_lose(found) == (named is None)
    assert [each.message.partition(",")[0] for each in following_findings(found)] == ([named] if named else [])


def test_a_standby_with_earlier_passwords_is_named_and_not_counted():
    rotated = {"passwords_at": "2027-01-01T00:00:00Z"}
    shown = present(pg2=rotated).snapshot
    found = CurrentStatus(replace(shown, report=replace(shown.report, **rotated)), 0.0)
    assert ([each.member for each in following_findings(found)], fault_tolerance.can_lose(found)) == (["pg3"], 0)
