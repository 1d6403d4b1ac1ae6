"""R7b: which walsenders of a primary are reported, and which are terminated."""

from types import SimpleNamespace

import pytest

from appliance.cluster.config import Policy
from appliance.cluster.names import slot_name
from appliance.node.instance.watches.senders import SenderWatch
from appliance.postgres.client.status_query import COPY_NAME, Slot, WalSender
from appliance.postgres.config.credentials import REPLICATION_ROLE
from tests.unit.cluster.building import LSN, state
from tests.unit.ha.building import heard, report

CURRENT = "pg2@inc-pg2"


def answer(name, *, user=REPLICATION_ROLE, priority=0, slot="other"):
    sender = WalSender(7, user, name, "10.0.0.9", "streaming", "async", priority, LSN)
    slots = (Slot(slot, True, True, "reserved", active_pid=7),)
    return SimpleNamespace(in_recovery=False, walsenders=(sender,), slots=slots)


def observe(watch, shown, now_s, reports=None):
    return watch.observe(state(), Policy(), shown, reports or {}, now_s)


@pytest.mark.parametrize(
    ("shown", "terminated"),
    [
        pytest.param(answer(CURRENT, priority=1, slot=slot_name("pg2")), [], id="the member"),
        pytest.param(answer("subscription", user="app"), [], id="a subscriber"),
        pytest.param(answer(COPY_NAME, slot=slot_name("pg2")), [], id="a base backup of the appliance"),
        pytest.param(answer("pg2"), [False], id="the plain name"),
        pytest.param(answer("pg2@old", slot=slot_name("pg2")), [True], id="an old directory in the slot"),
        pytest.param(answer(CURRENT, priority=1), [True], id="a copy without the slot"),
        pytest.param(answer(CURRENT, user="app", priority=1), [True], id="another role"),
    ],
)
def test_only_a_harmful_walsender_is_terminated(shown, terminated):
    assert [sender.terminate for sender in observe(SenderWatch(), shown, 0.0)] == terminated


def test_a_termination_is_repeated_after_two_seconds():
    watch, shown = SenderWatch(), answer("pg2@old", slot=slot_name("pg2"))
    found = [observe(watch, shown, now_s)[0] for now_s in (0.0, 1.0, 2.0)]
    assert [(sender.terminate, sender.lasting) for sender in found] == [(True, False), (False, False), (True, True)]


def test_a_client_is_remembered_between_its_connections():
    watch, gone = SenderWatch(), SimpleNamespace(in_recovery=False, walsenders=(), slots=())
    observe(watch, answer("pg2"), 0.0)
    assert len(observe(watch, gone, 6.0)) == 1
    assert observe(watch, gone, 10.0) == ()


@pytest.mark.parametrize(("unstreamed_s", "lsn", "found"), [(9.0, LSN - 8, 1), (0.0, LSN - 8, 0), (9.0, LSN, 0)])
def test_a_copy_shows_by_confirming_more_than_the_disconnected_member_has(unstreamed_s, lsn, found):
    watch, shown = SenderWatch(), answer(CURRENT, priority=1, slot=slot_name("pg2"))
    reports = heard(report("pg2", lsn=lsn, unstreamed_s=unstreamed_s))
    assert observe(watch, shown, 0.0, reports) == ()
    assert len(observe(watch, shown, 9.0, reports)) == found


@pytest.mark.parametrize("age_s", [60.0, None], ids=["stale", "absent"])
def test_a_members_walsender_stays_without_a_current_report(age_s):
    watch, status = SenderWatch(), answer(CURRENT, priority=1, slot=slot_name("pg2"))
    reports = heard(report("pg2", lsn=1, unstreamed_s=60.0), age_s=age_s) if age_s else {}
    assert observe(watch, status, 0.0, reports) == observe(watch, status, 600.0, reports) == ()
