"""The ranking over several members' real history files: each moment counts once, and what is missing is said."""

import asyncio
import json
import time

import pytest

from appliance.cluster.config import read_policy
from appliance.cluster.json_values import from_json, to_json
from appliance.features.activity import slow_text
from appliance.features.activity.history import HOUR_S, KEPT_S, History
from appliance.features.activity.messages import AskRanking, Statement, Statements
from appliance.features.activity.rules.ranking import Selection
from appliance.features.activity.rules.summary import Group, Summary
from appliance.features.activity.slow_queries import slow_queries
from appliance.features.activity.store import Store

NOW = float(int(time.time()))
START = NOW - HOUR_S
REPORT = Group(2.0, "IO:DataFileRead", "shop", "report", "psql", "7")
ORDER = Group(0.5, "CPU", "shop", "app", "web", "8")
IDLE = Group(9.0, "idle in transaction", "shop", "app", "web", "8")


class Members:
    def __init__(self, directory):
        self.directory = directory
        self.silent = set()
        self.statements = Statements("not_loaded", compute_query_id="on")
        self.questions = []

    def sampled(self, member, steps, groups, keepers=()):
        busy = sum(group.sessions for group in groups if group is not IDLE)
        waits = (busy, 0, 0, 0, IDLE.sessions * (IDLE in groups), 0)
        for name in (member, *keepers):
            for step in steps:
                History(self.directory / name).append(Summary(member, START + 10 * step, 10.0, True, waits, groups))

    async def ask(self, member, question, kind):
        self.questions.append(question)
        if member in self.silent:
            return "no answer"
        if not isinstance(question, AskRanking):
            return self.statements
        question = from_json(AskRanking, json.loads(json.dumps(to_json(question))))
        answer = Store(self.directory / member).rank(member, question, (), NOW)
        return from_json(kind, json.loads(json.dumps(to_json(answer))))

    def rank(self, start_s=START, end_s=NOW, *, is_admin=True, settings=None, **filters):
        members = dict.fromkeys(("a", "b", "c"), True)
        selection = Selection(start_s, end_s, **filters)
        return asyncio.run(
            slow_queries(self.ask, members, read_policy(settings or {}), selection, 10, is_admin=is_admin)
        )


@pytest.fixture
def members(tmp_path):
    made = Members(tmp_path)
    made.sampled("a", range(10), (REPORT, ORDER, IDLE), keepers="bc")
    made.sampled("a", range(10, 20), (REPORT,), keepers="c")
    made.sampled("b", range(20, 30), (ORDER,), keepers="ac")
    return made


def seconds(found):
    return {query.query_id: query.seconds for query in found.queries}


@pytest.mark.parametrize("silent", ["", "a", "b", "c", "ab"])
def test_each_moment_counts_once_whoever_answers(members, silent):
    members.silent = set(silent)
    found = members.rank()
    assert (seconds(found), found.total_s, found.unattributed_s) == ({"7": 400, "8": 100}, 500, 0)
    assert {each.member: each.covered_s for each in found.coverage} == {"a": 200, "b": 100, "c": 0}
    assert {each.member for each in found.coverage if "does not answer" in each.problem} == set(silent)


def test_copies_fill_a_history_that_was_lost(members):
    for file in (members.directory / "a").iterdir():
        file.unlink()
    members.sampled("a", range(15, 20), (REPORT,))
    assert seconds(members.rank()) == {"7": 400, "8": 100}


def test_the_range_and_the_filters_select(members):
    assert seconds(members.rank(START + 5, START + 20)) == {"7": 30, "8": 7.5}
    assert seconds(members.rank(user="app")) == {"8": 100}
    assert seconds(members.rank(member="b")) == {"8": 50}
    assert seconds(members.rank(database="other")) == {}


def test_a_whole_day_is_ranked_in_a_small_answer(tmp_path):
    members = Members(tmp_path)
    for step in range(-23 * 360, 360, 6):
        rare = (Group(0.1, "CPU", "shop", "app", "web", f"{step}{index}") for index in range(1, 10))
        members.sampled("a", [step], (REPORT, *rare))
    answer = Store(tmp_path / "a").rank("a", AskRanking(Selection(NOW - KEPT_S, NOW)), (), NOW)
    assert len(json.dumps(to_json(answer))) < 100_000
    assert members.rank(NOW - KEPT_S).queries[0].seconds == 24 * 60 * 20


def test_no_text_is_asked_for_without_scope_admin(members):
    found = members.rank(is_admin=False)
    assert all(isinstance(question, AskRanking) for question in members.questions)
    assert found.notes == ("the statements are shown only to a token with scope admin",)


def test_the_text_belongs_to_the_database_of_the_query(members):
    texts = (Statement("crm", "report", "7", "other"), Statement("shop", "report", "7", "SELECT $1", 4, 2.5))
    members.statements = Statements("available", texts)
    found = members.rank()
    assert [(query.statement, query.calls) for query in found.queries] == [("SELECT $1", 4), ("", None)]
    assert "has not completed" in found.notes[0]
    assert "    SELECT $1" in slow_text.screen(to_json(found))


def test_the_hint_keeps_the_other_libraries(members):
    (note,) = members.rank(settings={"postgresql": {"parameters": {"shared_preload_libraries": "pg_cron"}}}).notes
    assert "shared_preload_libraries=pg_cron,pg_stat_statements`" in note


def test_missing_query_ids_name_their_setting(tmp_path):
    members = Members(tmp_path)
    members.sampled("a", [0], (Group(1.0, "CPU", "shop", "app", "web", ""),))
    members.statements = Statements("available", compute_query_id="off")
    assert "compute_query_id=on`" in members.rank().notes[0]


@pytest.mark.parametrize(("seconds", "words"), [(59.96, "60 s"), (60.04, "60 s"), (3599.96, "60 min")])
def test_the_range_is_as_long_as_was_asked(members, seconds, words):
    found = {**to_json(members.rank()), "start_s": NOW - seconds, "end_s": NOW}
    assert next(slow_text.caveats(found)).startswith(f"Of these {words}, ")
