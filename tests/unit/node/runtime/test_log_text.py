"""The node's log keeps each event on one line, has no script arguments, and reports a thread that dies."""

import threading

import pytest

from appliance.cluster.redaction import HIDDEN
from appliance.node.diagnostics.threads import ThreadWatch
from appliance.node.runtime.event_log import EventLog
from appliance.node.runtime.hooks import run_and_tell
from tests.unit.texts import controls_in, texts


@pytest.mark.parametrize("form", ["json", "pretty"])
def test_each_event_is_one_line(capfd, form):
    def written(reasons):
        log = EventLog("pg1", "info", form)
        for reason in reasons:
            log.emit("cluster.event", reason=reason, after={reason: [reason]})
        log.close(10)
        return capfd.readouterr().out

    out, plain = written(texts()), written(["plain"] * len(texts()))
    assert out.count("\n") == len(texts())
    assert (controls_in(out), out.count("\x1b")) == (controls_in(plain), plain.count("\x1b"))


@pytest.mark.parametrize(
    ("command", "logged"),
    [
        (["true"], ["true"]),
        (["true", "-p", "FAKE"], ["true", HIDDEN]),
        (["true", "FAKE", "on_start", "replica", "shop"], ["true", HIDDEN, "on_start", "replica", "shop"]),
    ],
)
def test_the_arguments_of_a_script_are_not_logged(command, logged):
    fields = {}
    run_and_tell(command, 10, lambda *_, **more: fields.update(more))
    assert fields["command"] == logged


def test_a_script_that_cannot_be_started_has_a_result():
    problem, _ = run_and_tell(["true", "a\0b"], 10, lambda *_, **__: None)
    assert problem.startswith("cannot be run")


def test_a_thread_that_dies_is_logged_and_reported(monkeypatch):
    monkeypatch.setattr(threading, "excepthook", threading.excepthook)
    log = EventLog("pg1", "info", "json")
    watch = ThreadWatch(log)
    watch.install()
    thread = threading.Thread(target=int, args=("x",), name="archive")
    thread.start()
    thread.join()
    log.close(10)
    assert [alert.message for alert in watch.alerts] == [
        "the thread archive of its node process stopped with ValueError"
    ]
    assert [(line.event, line.fields["thread"]) for line in log.recent("")] == [("thread.failed", "archive")]
