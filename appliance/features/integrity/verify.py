"""The operation `verify`."""

import json
import secrets
from collections.abc import Collection, Iterator
from functools import partial

from appliance.cluster.config import stored_policy
from appliance.features.integrity.messages import AskPageKeys, ForgetDamage, PageAnswer, RunPageJob
from appliance.features.integrity.session import Session
from appliance.features.integrity.survey import Barrier, Place, barrier, confirm, data_members, wal_end
from appliance.features.integrity.text import damage_in_words, dispute_in_words, spread_in_words
from appliance.frozen import frozen
from appliance.node.features.transfer import PIECE_LIMIT_S, receive
from appliance.node.runtime.cluster_access import Unanswered
from appliance.postgres.util.errors import PostgresError
from appliance.words import size

_CORRUPTION = "pg_amcheck found corruption on {}: {}"
_NO_CHECKSUMS = "changed bytes in its pages cannot be found (`appliance doctor` names the remedy)"
_NOT_COMPARED = (
    "not compared: hint bits, sequence values, visibility maps, unlogged tables, pg_xact, and databases that allow no"
    " connections"
)


@frozen
class Result:
    ok: bool
    message: str
    complete: bool = False
    size_bytes: int = 0
    amcheck: str | None = None


def verify(session: Session) -> Result:
    scope = session.state.integrity.scope
    named, first = scope.members or data_members(session.state), barrier(session)
    named_pages = (each for position in first.positions.values() for each in position.suspects.items())
    logged = sorted({(path, block) for path, blocks in named_pages for block in blocks})
    if logged or session.state.integrity.damaged:  # the scan may take hours, and these decide who is unfit meanwhile
        first = confirm(session, logged, first)[1]
    read, last = scan(session, named, first)
    gaps = [
        f"{name} was not {'compared' if name in read else 'read'}: {last.problems.get(name, 'it does not respond')}"
        for name in named
        if name in last.problems or name not in read
    ]
    notes = [f"{name} has no other copy to compare with" for name in named if last.current == {name}]
    notes += (
        f"{name} is delayed, so it was not compared" for name in read if name not in {*last.current, *last.problems}
    )
    unchecked = [
        f"{name} has no data checksums, so {_NO_CHECKSUMS}"
        for name in read
        if name in named and not first.positions[name].checksums
    ]
    finding = ", and found no invalid page" if notes else ", and found no damage"
    damaged = [name for name in session.state.integrity.damaged if name in named]
    if len(last.current) == 1 and last.problems and not gaps:
        gaps.append(f"{session.leader} was not compared, because no standby is available")
    if any(each.more for each in session.state.integrity.members.values()):
        gaps.append("there is too much damage to check all pages, so verify again after a repair")
    if not gaps:
        session.try_each(read.keys() & set(named) - set(damaged), ForgetDamage(), 0)
    corruption = _amcheck(session, named, last, gaps, notes) if scope.amcheck else None
    faults = [
        damage_in_words(session.state, damaged),
        dispute_in_words(session.state),
        spread_in_words(session.state),
        corruption or "",
    ]
    problems = list(filter(None, (*faults, *gaps, *unchecked)))
    summary = f"read {size(sum(read.values()))} on {', '.join(read) or 'no member'}{'' if problems else finding}"
    return Result(
        not problems,
        "; ".join((*problems, summary, *notes, *[_NOT_COMPARED] * (not problems))),
        not gaps,
        sum(read.values()),
        corruption,
    )


def scan(session: Session, named: Collection[str], first: Barrier) -> tuple[dict[str, int], Barrier]:
    """Read all pages of these members, and of a second one to compare with. Return the bytes by member."""
    state, attempt = session.state, secrets.token_hex(8)
    members = sorted(first.positions.keys() & named)
    if len(first.current.intersection(members)) == 1:
        members += sorted(
            first.current - set(members), key=lambda n: (n in state.integrity.unfit, n != session.leader)
        )[:1]
    rate_bytes = state.integrity.scope.rate_bytes
    job = RunPageJob(
        attempt, "scan", stored_policy(state.config).integrity.rate_bytes if rate_bytes is None else rate_bytes
    )
    scans = _run(session, members, job, "reading all pages")

    def piece_at(member: str, offset: int) -> bytes | Unanswered:
        session.pause(0)
        return session.cluster.fetch(member, AskPageKeys(offset), PIECE_LIMIT_S)

    if not members:
        return {}, first
    if members != [session.leader]:  # otherwise its scan has listed the suspects
        for name, each in scans.items():
            if problem := receive(
                partial(piece_at, name), session.directory / f"keys.{name}", each.keys_bytes, each.keys_sha256
            ):
                raise PostgresError(f"cannot fetch the result of {name}: {problem}")
        job = RunPageJob(
            attempt,
            "compare",
            horizons={name: first.horizon(name) for name in members},
            end_lsn=wal_end(session, first.current),
        )
        _run(session, (session.leader,), job, "comparing the members")
    return {name: each.done_bytes for name, each in scans.items()}, confirm(
        session, _suspects(session), first, members
    )[1]


def _suspects(session: Session) -> Iterator[Place]:
    with (session.directory / "suspects").open() as lines:
        yield from ((path, int(block)) for path, block in map(str.split, lines))


def _run(session: Session, members: Collection[str], job: RunPageJob, phase: str) -> dict[str, PageAnswer]:
    """Each member ends its job if that stands still."""
    answers = session.ask_each(members, job)
    while running := [name for name, each in answers.items() if each.running]:
        done_bytes = sum(each.done_bytes for each in answers.values())
        session.show(phase, done_bytes, sum(each.total_bytes for each in answers.values()))
        session.pause(min(1.0, 0.05 + session.seconds / 100))
        answers |= session.ask_each(running, job)
    return answers


def _amcheck(session: Session, named: Collection[str], last: Barrier, gaps: list[str], notes: list[str]) -> str | None:
    """Return the corruption, or None without a result. A standby is preferred."""
    before = {n for n in session.state.members if session.state.integrity.amcheck.startswith(_CORRUPTION.format(n, ""))}
    member = min(last.current, key=lambda name: (name not in named, name not in before, name == session.leader, name))
    try:
        answer = _run(
            session, (member,), RunPageJob(secrets.token_hex(8), "amcheck"), f"running pg_amcheck on {member}"
        )
    except PostgresError as error:
        gaps.append(f"pg_amcheck has no result on {error}")
        return None
    corruption, skipped = json.loads(answer[member].text)
    notes.append(f"pg_amcheck ran on {member}{skipped and f', but not in {skipped}, where amcheck is not installed'}")
    return _CORRUPTION.format(member, corruption) if corruption else None if before - {member} else ""
