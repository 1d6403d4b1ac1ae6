"""What the page is told, and who is given it."""

import json
from dataclasses import replace
from importlib.resources import files

import pytest

from appliance.api.page import feed
from appliance.api.page.overview import overview
from appliance.cluster.config import Policy
from appliance.cluster.records import Change, Config
from appliance.cluster.values import SyncSet, SyncVersion
from appliance.ha.model.observation import SenderSeen
from appliance.ha.model.reports import ReportSeen
from appliance.status.cluster import cluster_view
from tests.unit.api.building import HISTORY, LSN, TAKEN_S, published, raft, report, state
from tests.unit.api.conftest import TOKEN
from tests.unit.cluster.building import REST, new_state
from tests.unit.ha.building import GOES_ON_ALONE, senders

NOT_STRICT = Config(3, {"synchronous_mode_strict": False})


def waiting_for(*names, k=1, **changes):
    return state(sync=(SyncVersion(9, 4, SyncSet(k, frozenset(names))),), config=NOT_STRICT, **changes)


def heard(age_s=0.3, **others):
    return {**published().reports, **{name: ReportSeen(report(name, **said), age_s) for name, said in others.items()}}


BOTH = waiting_for("pg2", "pg3")
STOPPED = heard(pg3={"running": False, "status": "stopped", "in_recovery": None})


@pytest.mark.parametrize(
    ("changes", "summary"),
    [
        ({"state": BOTH}, "healthy · can lose 1 node · commits are synchronous"),
        ({}, "healthy · can lose 1 node · commits are asynchronous"),
        ({"state": waiting_for(k=0)}, "degraded · can lose 0 nodes · commits are asynchronous"),
        ({"state": replace(BOTH, pause=REST)}, "healthy · paused, no failover"),
        ({"state": BOTH, "reports": STOPPED}, "degraded · can lose 0"),  # R7 needs its vote
        ({"state": waiting_for("pg2"), "reports": STOPPED}, "degraded · can lose 1"),
        ({"state": waiting_for("pg2"), "reports": heard(9.0, pg3={})}, "degraded · can lose 0"),  # Raft does
        (
            {
                "state": waiting_for("pg2"),
                "reports": STOPPED,
                "policy": Policy(synchronous_mode_strict=True),
                "report": report("pg1", primary=True, senders=(SenderSeen("pg2", LSN, True),)),
            },
            "degraded · can lose 0",
        ),
        ({"taken_s": TAKEN_S - 3}, "stale · pg1 has no quorum"),
    ],
)
def test_how_many_may_fail(changes, summary):
    own = report("pg1", primary=True, senders=senders("pg2", "pg3"))
    value = published(**{"report": own, "policy": GOES_ON_ALONE, "state": state(config=NOT_STRICT), **changes})
    assert cluster_view(value, TAKEN_S).summary.startswith(summary)


@pytest.mark.parametrize(
    ("source", "tree"),
    [
        ("pg1", [("pg1", 0), ("pg3", 1), ("pg2", 2)]),
        *((s, [("pg1", 0), ("pg2", 1), ("pg3", 1)]) for s in ("pg2", "gone")),
    ],
)
def test_everybody_is_in_the_tree_whatever_they_report(source, tree):
    shown = overview(published(reports=heard(pg2={"upstream": "pg3"}, pg3={"upstream": source})), TAKEN_S)
    assert [(member.name, member.depth) for member in shown.members] == tree


def test_leadership_begins_with_who_was_primary_thirty_days_ago():
    times = {"at": "2027-01-10T00:00:02Z", "wrote_at": "2027-01-10T00:00:00Z", "opened_at": "2027-01-10T00:00:02.4Z"}
    value = published(state=state(history=(*HISTORY, replace(HISTORY[1], **times))), wall_time=1.8e9)
    titles = [tenure.title for tenure in overview(value, TAKEN_S).leadership]
    assert titles == [
        "failover pg3 → pg1, data loss unknown",
        "failover pg3 → pg1, writes stopped about 2.4 s, data loss unknown",
    ]


def test_a_node_that_knows_nothing_yet_has_an_overview():
    shown = overview(published(state=new_state(), reports={}), TAKEN_S)
    assert (shown.summary, shown.members, shown.connections) == ("critical · no primary", (), {})


def test_the_stream_has_everything_once_and_then_what_has_changed(http, node, monkeypatch):
    monkeypatch.setattr(feed, "VIEWERS_LIMIT", 1)
    monkeypatch.setattr(feed, "STREAM_S", 2.0)
    with http.stream("GET", "/api/v1/overview/stream") as response:
        frames = (json.loads(line.removeprefix("data: ")) for line in response.iter_lines() if line)
        assert next(frames) == http.get("/api/v1/overview").json()
        assert http.get("/api/v1/overview/stream").status_code == 429
        node.value = published(state=state(pause=REST))
        assert {name for frame in frames for name in frame} == {"summary", "notice", "paused"}


def test_a_browser_is_sent_to_the_page_and_a_health_check_is_not(http, node):
    html = {"accept": "text/html"}
    browser = html | {"user-agent": "Mozilla/5.0"}
    assert http.get("/ui").headers["location"] == "/ui/"
    assert (http.get("/", headers=browser).status_code, "url=/ui/" in http.get("/", headers=browser).text) == (
        200,
        True,
    )
    assert http.get("/", headers=html | {"user-agent": "Java/21"}).json()["role"] == "primary"
    assert http.get("/replica", headers=html).status_code == 503
    assert http.get("/ui/..%2fserving.py").status_code == 404
    node.value = published("pg2")
    assert (http.get("/", headers=browser).status_code, "url=/ui/" in http.get("/", headers=browser).text) == (
        503,
        True,
    )
    assert (http.get("/", headers=html).status_code, http.get("/", headers=html).json()["role"]) == (503, "replica")


def test_the_page_is_small_and_may_speak_to_members_only(http, node):
    assert sum(len(file.read_bytes()) for file in (files("appliance.api.page") / "static").iterdir()) < 80_000
    urls = {"pg1": "https://one.example:8008", "pg2": "http://[::1]:8009", "pg3": "http://x; script-src *:1"}
    node.value = published(state=state(members={n: replace(m, api_url=urls[n]) for n, m in state().members.items()}))
    policy = http.get("/ui/").headers["content-security-policy"]
    assert policy.startswith("default-src 'none';")
    assert policy.endswith("connect-src 'self' http://*:8009 https://one.example:8008")


@pytest.mark.parametrize(
    ("own", "named", "may"), [("c1", "c1", True), ("c1", "cé", False), ("c1", "", False), ("", "", False)]
)
def test_a_page_from_elsewhere_reads_only_if_it_names_the_cluster(http, node, own, named, may):
    node.value = published(raft=raft(cluster_id=own))
    for method in ("GET", "OPTIONS"):
        answer = http.request(method, "/api/v1/overview", params={"cluster_id": named})
        assert ("access-control-allow-origin" in answer.headers) is may


def test_what_a_browser_adds_by_itself_gives_a_page_no_right(http):
    stranger = {"origin": "https://stranger.example"}
    assert http.post("/api/v1/switchovers", auth=("", TOKEN), headers=stranger).status_code == 401
    assert http.post("/api/v1/switchovers", auth=("", TOKEN)).status_code == 202


def test_the_page_has_a_mark_for_every_change_of_primary():
    script = (files("appliance.api.page") / "static" / "page.js").read_text()
    marks = script.partition("const MARKS =")[2].partition(";")[0]

    assert [change for change in Change if f" {change}:" not in marks] == []
