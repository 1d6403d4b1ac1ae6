"""Rank the statements of a range: merge the members' histories, and look up the text for an administrator."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Any

from appliance.cluster.config import Policy
from appliance.features.activity.messages import AskRanking, AskStatements, Ranking, Statement, Statements
from appliance.features.activity.rules import ranking
from appliance.features.activity.rules.ranking import MemberTime, QueryTime, Selection
from appliance.frozen import frozen
from appliance.postgres.config import preload

Ask = Callable[[str, object, type], Awaitable[Any]]
"""Sends a question to a member. The result is the answer of that type, or else a text."""
_EXTENSION = "pg_stat_statements"
_CREATE = f"`appliance config set 'databases.postgres.extensions.{_EXTENSION}={{}}'`"
_COPIES_ASKED = 4
"""Each takes one more round, and a primary copies to only two members at a time."""


@frozen
class SlowQuery:
    seconds: float
    """the sampled time of all sessions that ran it"""
    share: float
    database: str
    user: str
    query_id: str
    """empty for sessions without one, which are listed by application"""
    application: str
    waits: Mapping[str, float]
    """in seconds, the largest first"""
    members: tuple[str, ...]
    statement: str = ""
    """only for scope `admin`"""
    calls: int | None = None
    mean_ms: float | None = None
    """both from pg_stat_statements on one member, since its last reset"""


@frozen
class Coverage:
    member: str
    covered_s: float
    problem: str = ""


@frozen
class SlowQueries:
    start_s: float
    end_s: float
    """both Unix times"""
    queries: tuple[SlowQuery, ...]
    total_s: float
    """the sampled time of all selected statements"""
    unattributed_s: float
    """of statements that were too small to be kept in the history"""
    coverage: tuple[Coverage, ...]
    notes: tuple[str, ...]
    """why query IDs or statements are missing, and how to get them"""


async def slow_queries(
    ask: Ask, members: Mapping[str, bool], policy: Policy, selection: Selection, limit: int, *, is_admin: bool
) -> SlowQueries:
    """`members` says of each whether it has PostgreSQL. A witness can hold copies too."""
    answers = await asyncio.gather(*(ask(name, AskRanking(selection), Ranking) for name in members))
    answered = {name: each for name, each in zip(members, answers, strict=True) if isinstance(each, Ranking)}
    parts = [part for each in answered.values() for part in each.counted]
    parts += await _from_copies(ask, answered, parts, selection)
    top = ranking.ranked(parts)[:limit]
    texts = await _texts(ask, [name for name in answered if members[name]], top) if is_admin else {}
    total_s = sum(part.selected_s for part in parts)
    queries = tuple(_slow_query(query, ran_on, total_s, texts) for query, ran_on in top)
    names = {*(name for name, has_data in members.items() if has_data), *(part.member for part in parts if part.spans)}
    return SlowQueries(
        start_s=selection.start_s,
        end_s=selection.end_s,
        queries=queries,
        total_s=round(total_s, 1),
        unattributed_s=round(sum(part.unattributed_s for part in parts), 1),
        coverage=tuple(
            _coverage(name, parts, answered.get(name), is_member=name in members)
            for name in sorted(names)
            if selection.member in ("", name)
        ),
        notes=tuple(_notes(queries, texts, policy, is_admin=is_admin)),
    )


async def _from_copies(
    ask: Ask, answered: Mapping[str, Ranking], own: Sequence[MemberTime], selection: Selection
) -> list[MemberTime]:
    """Fill what a member's own history lacks. The keepers are asked in turn, so that no copy counts twice."""
    found = list[MemberTime]()
    rounds = 0
    for keeper, answer in answered.items():
        known = {copy.member: _spans(copy.member, (*own, *found)) for copy in answer.copies}
        wanted = [copy.member for copy in answer.copies if ranking.adds_to(known[copy.member], copy.spans)]
        if wanted and rounds < _COPIES_ASKED:
            rounds += 1
            question = AskRanking(selection, tuple(MemberTime(name, known[name]) for name in wanted))
            if isinstance(copied := await ask(keeper, question, Ranking), Ranking):
                found += copied.counted
    return found


def _spans(member: str, parts: Sequence[MemberTime]) -> tuple[ranking.Span, ...]:
    return ranking.joined(span for part in parts if part.member == member for span in part.spans)


def _coverage(name: str, parts: Sequence[MemberTime], answer: Ranking | None, *, is_member: bool) -> Coverage:
    if answer is not None:
        problem = answer.history_problem
    elif is_member:
        problem = "it does not answer; only its time as the primary can be counted, from copies"
    else:
        problem = "it is no longer a member; its time as the primary is counted from copies"
    return Coverage(name, round(ranking.length_s(_spans(name, parts)), 1), problem)


async def _texts(
    ask: Ask, members: Sequence[str], top: Sequence[tuple[QueryTime, tuple[str, ...]]]
) -> dict[str, Statements]:
    """Ask every member: each has its own pg_stat_statements, and a query ID is the same on all."""
    if not top:
        return {}
    query_ids = tuple({query.query_id: None for query, _ in top if query.query_id})
    question = AskStatements(query_ids, tuple({query.database for query, _ in top}))
    answers = await asyncio.gather(*(ask(name, question, Statements) for name in members))
    unanswered = Statements("unknown", problem="it has not answered in time")
    return {
        name: each if isinstance(each, Statements) else unanswered for name, each in zip(members, answers, strict=True)
    }


def _slow_query(query: QueryTime, members: Sequence[str], total_s: float, texts: Mapping[str, Statements]) -> SlowQuery:
    known = [
        statement
        for name in sorted(texts, key=lambda name: members.index(name) if name in members else len(members))
        for statement in texts[name].statements
        if (statement.database, statement.query_id) == (query.database, query.query_id)
    ]
    best = min(known, key=lambda each: (each.user != query.user, each.calls is None), default=Statement("", "", "", ""))
    has_figures = best.user == query.user
    return SlowQuery(
        seconds=query.seconds,
        share=round(min(1.0, query.seconds / total_s), 3) if total_s else 0.0,
        database=query.database,
        user=query.user,
        query_id=query.query_id,
        application=query.application,
        waits=query.waits,
        members=tuple(members),
        statement=best.text,
        calls=best.calls if has_figures else None,
        mean_ms=best.mean_ms if has_figures else None,
    )


def _notes(
    queries: Sequence[SlowQuery], texts: Mapping[str, Statements], policy: Policy, *, is_admin: bool
) -> Iterator[str]:
    if not policy.activity.enabled:
        yield "sampling is off; `appliance config set activity.enabled=on` turns it on"
    of_clients = [query for query in queries if query.user]
    if any(not query.query_id for query in of_clients):
        yield _without_ids(texts, policy)
    if not is_admin and queries:
        yield "the statements are shown only to a token with scope admin"
    elif of_clients:
        yield from _without_text(of_clients, texts, policy)


def _without_ids(texts: Mapping[str, Statements], policy: Policy) -> str:
    settings = [each.compute_query_id for each in texts.values() if each.compute_query_id]
    settings = settings or [policy.parameters_of(in_recovery=False).get("compute_query_id", "on")]
    if any(setting != "on" for setting in settings):
        command = "`appliance config set postgresql.parameters.compute_query_id=on`"
        return f"without query IDs, statements cannot be told apart; {command} records them from now on"
    return "rows without a query ID were still being parsed, or ran while compute_query_id was off for them"


def _without_text(queries: Sequence[SlowQuery], texts: Mapping[str, Statements], policy: Policy) -> Iterator[str]:
    states = {
        state: [name for name, each in texts.items() if each.state == state] for state in ("not_loaded", "not_created")
    }
    if names := ", ".join(states["not_loaded"]):
        configured = policy.parameters_of(in_recovery=False).get(preload.PARAMETER)
        steps = preload.commands_to_load([_EXTENSION], configured or texts[states["not_loaded"][0]].preloaded)
        is_declared = any(
            _EXTENSION in each.extensions and not each.extensions[_EXTENSION].absent
            for each in policy.databases.values()
        )
        if not is_declared and not any(each.state == "available" for each in texts.values()):
            steps += f", and, unless a database has the extension, {_CREATE}"
        yield f"the text of past statements needs {_EXTENSION}, which is not loaded on {names}: run {steps}"
    if states["not_created"]:
        yield f"the text of past statements needs the extension {_EXTENSION} in any one database: run {_CREATE}"
    for name, each in texts.items():
        if each.state == "unknown":
            yield f"{_EXTENSION} cannot be read on {name}: {each.problem}"
    is_available = any(each.state == "available" for each in texts.values())
    if is_available and any(query.query_id and not query.statement for query in queries):
        yield (
            f"{_EXTENSION} has no text for a statement that has not completed since it was loaded or reset,"
            f" that it has evicted ({_EXTENSION}.max), or that ran only on a member that does not answer"
        )
