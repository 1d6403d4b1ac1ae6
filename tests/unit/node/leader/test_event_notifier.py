"""Events are told once by whoever leads Raft, also where nobody can note how far it has come."""

from concurrent.futures import Future
from dataclasses import replace

import pytest

from appliance.cluster.records import Event
from appliance.config.sections import WebhooksSection
from appliance.node.leader import event_notifier
from appliance.node.runtime.clock import boottime_s
from raft import Unknown
from tests.unit.cluster.building import state
from tests.unit.node.building import Consensus

TWO = tuple(Event(number, "", "config.changed", "", f"version {number}") for number in (1, 2))


class Log:
    def __init__(self):
        self.kinds = []

    def emit(self, event, level="info", **fields):
        self.kinds.append((event, fields["number"]))


@pytest.fixture
def consensus():
    """It leads, and every proposal ends without a word."""
    found = Consensus(state(events=TWO), leads=True)
    found.noted = []

    def propose(command, key, limit_s):
        found.noted.append(key)
        answered = Future()
        answered.set_result(Unknown("no answer"))
        return answered

    found.propose = propose
    return found


@pytest.fixture
def posted(monkeypatch):
    found = []
    monkeypatch.setattr(event_notifier, "post", lambda url, body, headers, timeout: found.append(headers) or "")
    return found


def test_what_could_not_be_noted_is_not_told_again(consensus, posted):
    log = Log()
    one = event_notifier.EventNotifier("shop", WebhooksSection(urls=("http://10.0.0.9/x",)), consensus, log)
    one.poll()
    one.poll()
    assert [headers["X-Appliance-Delivery"] for headers in posted] == ["shop-1", "shop-2"]
    assert log.kinds == [("cluster.event", 1), ("cluster.event", 2)]
    assert consensus.noted == ["told-2", "told-2"], "it is noted as soon as that can be"
    consensus.state = replace(consensus.state, told=2)
    one.poll()
    assert len(consensus.noted) == 2


def test_a_new_leader_lets_the_old_one_note_how_far_it_has_come(consensus, posted):
    one = event_notifier.EventNotifier("shop", WebhooksSection(urls=("http://10.0.0.9/x",)), consensus, Log())
    consensus.leading_since_s = boottime_s()
    one.poll()
    consensus.state = replace(consensus.state, told=1)
    consensus.leading_since_s -= event_notifier.HANDOVER_S
    one.poll()
    assert [headers["X-Appliance-Delivery"] for headers in posted] == ["shop-2"]


@pytest.mark.parametrize(("post_s", "noted"), [(0.1, "told-2"), (2.0, "told-1")])
def test_an_old_leader_finishes_if_there_is_time_and_notes_it_in_any_case(consensus, monkeypatch, post_s, noted):
    passed_s = [100.0]

    def post(*_):
        consensus.leads = False
        passed_s.append(post_s)
        return ""

    monkeypatch.setattr(event_notifier, "post", post)
    monkeypatch.setattr(event_notifier, "boottime_s", lambda: sum(passed_s))
    one = event_notifier.EventNotifier("shop", WebhooksSection(urls=("http://10.0.0.9/x",)), consensus, Log())
    one.poll()
    one.poll()
    assert consensus.noted == [noted, noted]


def test_an_event_whose_delivery_a_shutdown_interrupts_is_left_to_the_next_leader(consensus, monkeypatch):
    one = event_notifier.EventNotifier("shop", WebhooksSection(urls=("http://10.0.0.9/x",)), consensus, Log())
    monkeypatch.setattr(event_notifier, "post", lambda *_: one.stop() or "HTTP 503")
    one.poll()
    assert consensus.noted == []
