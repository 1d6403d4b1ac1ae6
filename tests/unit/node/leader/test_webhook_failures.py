"""A webhook that fails is reported, and neither the report nor a delivery contains a secret."""

import json
import sys
from concurrent.futures import Future
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest

from appliance.cluster.records import Event
from appliance.config.sections import WebhooksSection
from appliance.node.leader import event_notifier
from tests.unit.cluster.building import state
from tests.unit.node.building import Consensus


class Log(list):
    def emit(self, event, level="info", **fields):
        self.append((event, fields))


@pytest.fixture
def receiver(monkeypatch):
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            server.bodies.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(server.status)
            self.end_headers()

    for name in ("all_proxy", "http_proxy", "https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)
    monkeypatch.setattr(event_notifier, "TRIES", 1)
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.bodies, server.status = [], 204
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def notifier(receiver):
    """Return a notifier, its log, and a function that delivers one more event."""
    consensus, log, done = Consensus(state(), leads=True), Log(), Future()
    done.set_result(None)
    consensus.propose = lambda *_: done
    url = f"http://ann:FAKE1@127.0.0.1:{receiver.server_port}/FAKE2?key=FAKE3"
    made = event_notifier.EventNotifier("shop", WebhooksSection(urls=(url,)), consensus, log)

    def deliver():
        after = {"postgresql.parameters.app.key": "FAKE4"}
        event = Event(len(consensus.state.events) + 1, "", "config.changed", "", "changed", after=after)
        consensus.state = state(events=(*consensus.state.events, event))
        made.poll()

    return made, log, deliver


def test_a_failure_is_reported_without_secrets_until_a_delivery_succeeds(receiver):
    made, log, deliver = notifier(receiver)
    receiver.status = 500
    deliver()
    origin = f"http://127.0.0.1:{receiver.server_port}"
    assert log[-1] == ("webhook.failed", {"url": origin, "number": 1, "problem": "HTTP 500"})
    assert [(alert.code, origin in alert.message) for alert in made.alerts] == [("webhook.failed", True)]
    assert "FAKE" not in repr((log, made.alerts, receiver.bodies))
    receiver.status = 204
    deliver()
    assert (made.alerts, len(receiver.bodies)) == ((), 2)


@pytest.mark.parametrize(("scheme", "cause"), [("socks5", "socksio"), ("gopher", "proxy variable")])
def test_an_unusable_proxy_is_a_failed_delivery(receiver, monkeypatch, scheme, cause):
    monkeypatch.setitem(sys.modules, "socksio", None)
    monkeypatch.setenv("ALL_PROXY", f"{scheme}://ann:FAKE5@127.0.0.1:{receiver.server_port}")
    made, log, deliver = notifier(receiver)
    deliver()
    assert [cause in alert.message for alert in made.alerts] == [True]
    assert "FAKE" not in repr(log)
