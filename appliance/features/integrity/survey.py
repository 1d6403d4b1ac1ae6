"""Decide which of the nominated pages are damaged, by two readings with a checkpoint between them (R29)."""

import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import partial

from appliance.cluster.integrity.values import (
    FILES_KEPT,
    RUNS_KEPT,
    Baseline,
    DamagedFile,
    MemberDamage,
)
from appliance.cluster.records import Change
from appliance.cluster.state import ClusterState
from appliance.cluster.values import NodeRole
from appliance.features.integrity import compare, pages
from appliance.features.integrity.messages import AskPosition, AskRelations, InspectPages, Position, Relation
from appliance.features.integrity.pages import Page
from appliance.features.integrity.session import PATIENCE_S, Session
from appliance.frozen import frozen, replace
from appliance.ha.model.activity import STALL_LIMIT_S
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.stall import Stall

Place = tuple[str, int]
"""The path of a fork, and a block."""
Found = dict[str, dict[str, dict[int, str]]]
"""The kind of damage by member, path and block."""
Reading = dict[str, dict[int, tuple[compare.Verdict, int]]]
"""By path and block."""
_BATCH_PAGES = 128
_MOST_PAGES = 300_000


@frozen
class Barrier:
    positions: Mapping[str, Position]
    """of the members that answered"""
    current: frozenset[str]
    """they have replayed the leader's checkpoint"""
    problems: Mapping[str, str]
    """why a member is not current, unless it is delayed on purpose"""

    def horizon(self, member: str) -> int:
        return self.positions[member].horizon_lsn if member in self.current else 0


def data_members(state: ClusterState) -> list[str]:
    kept = state.upgrade.kept if state.upgrade is not None else ""
    return [name for name, each in sorted(state.members.items()) if each.role is not NodeRole.WITNESS and name != kept]


def position(session: Session, member: str, question: AskPosition = AskPosition()) -> Position:
    found = session.ask(member, question).position
    assert found is not None
    return found


def wal_end(session: Session, members: Collection[str]) -> int:
    """Return a position beyond every page written so far. A standby can be ahead of a standby leader."""
    answers = session.try_each(set(members) - {session.leader}, AskPosition(), 0).values()
    return max([position(session, session.leader).lsn, *(each.position.lsn for each in answers if each.position)])


def catch_up(session: Session, members: Collection[str], lsn: int, patience_s: float = PATIENCE_S) -> dict[str, str]:
    """Wait until the members have replayed that far. Return why some have not."""
    left, problems, replayed = set(members), dict[str, str](), dict[str, int]()
    stalls = {name: Stall(measure=partial(replayed.get, name), limit_s=STALL_LIMIT_S) for name in members}
    while left:
        answers = session.try_each(left, AskPosition(), patience_s)
        problems |= {name: each.problem for name, each in answers.items() if each.problem}
        replayed |= {name: each.position.lsn for name, each in answers.items() if each.position is not None}
        left = {name for name, each in answers.items() if each.position is not None and each.position.lsn < lsn}
        problems |= {
            name: f"its replay has made {stalls[name].problem}" for name in left if not stalls[name].progresses()
        }
        left -= problems.keys()
        session.pause(0.1 * bool(left))
    return problems


def barrier(session: Session, before: Barrier | None = None) -> Barrier:
    """Run a checkpoint on the leader, and then on the others. One with a problem `before` is not waited for again."""
    session.show("running a checkpoint on every member")
    state, first = session.state, position(session, session.leader, AskPosition(checkpoint=True))
    others = [name for name in data_members(state) if name != session.leader]
    problems = {name: "it is being rebuilt" for name in others if not state.members[name].incarnation}
    problems |= before.problems if before else {}
    prompt = {name for name in others if not state.members[name].tags.get("apply_delay")} - problems.keys()
    problems |= catch_up(session, prompt, first.lsn)
    answers = session.try_each(prompt - problems.keys(), AskPosition(checkpoint=True))
    answers |= session.try_each(
        (n for n in others if n not in answers and state.members[n].incarnation), AskPosition(), 0
    )
    for name in prompt - problems.keys():
        if (own := answers[name].position) is None or own.timeline != first.timeline or own.lsn < first.lsn:
            problems[name] = answers[name].problem or "it has not passed the leader's checkpoint"
    positions = {session.leader: first} | {name: each.position for name, each in answers.items() if each.position}
    return Barrier(positions, frozenset({session.leader, *prompt} - problems.keys()), problems)


def known_places(files: Iterable[DamagedFile]) -> Iterator[Place]:
    """Yield each block once, in order."""
    runs = sorted((file.path, run.first, run.blocks.stop) for file in files for run in file.runs)
    for path, own in itertools.groupby(runs, lambda run: run[0]):
        done = -1
        for _, first, stop in own:
            yield from ((path, block) for block in range(max(first, done), stop))
            done = max(done, stop)


def versions(
    session: Session, members: Collection[str], places: Iterable[Place], *, of_copy: bool = False
) -> Iterator[tuple[Place, dict[str, Page]]]:
    """Read the pages on each of the members. Their node processes get a pause after each batch."""
    places = iter(places)
    while batch := sorted(itertools.islice(places, _BATCH_PAGES)):
        blocks = {
            path: tuple(block for _, block in own) for path, own in itertools.groupby(batch, lambda each: each[0])
        }
        answers = session.ask_each(members, InspectPages(blocks, of_copy))
        yield from ((place, {name: each.pages[at] for name, each in answers.items()}) for at, place in enumerate(batch))
        session.pause(0.02 * (len(batch) == _BATCH_PAGES))


class Catalog(dict[str, Relation]):
    """Looks each relation up once. One member's catalog may itself be damaged, so the others are asked too."""

    def __init__(self, session: Session, members: Collection[str]) -> None:
        self._session, self._members = session, sorted(members)

    def __missing__(self, path: str) -> Relation:
        answers = self._session.ask_each(self._members, AskRelations((path,))).values()
        known = [each.relations[path] for each in answers if each.relations]
        self[path] = max(known, key=lambda each: (each.compared, each.name), default=_UNKNOWN)
        if same := [each for each in known if each.compared]:
            self[path] = replace(self[path], pages=min(e.pages for e in same), shrinks=any(e.shrinks for e in same))
        return self[path]


_UNKNOWN = Relation(name="(the catalog is unreadable)")


def _reading(
    session: Session, places: Iterable[Place], first: Barrier, now: Barrier, catalog: Catalog
) -> tuple[Reading, bool]:
    """Also return whether the limits have left pages unread."""
    found: Reading = defaultdict(dict)
    state, horizons = session.state, {name: first.horizon(name) for name in sorted(now.current)}
    voters = sum(not state.members[name].tags.get("apply_delay") for name in data_members(state))
    count = end_lsn = 0
    for number, ((path, block), by_member) in enumerate(versions(session, now.positions, places)):
        if number % _BATCH_PAGES == 0:
            end_lsn = wal_end(session, now.current)
        judge = partial(compare.judge, by_member, end_lsn=end_lsn, voters=voters, leader=session.leader)
        (verdict, lsn), alone = judge(horizons if path[-1].isdecimal() else {}), judge({})[0]
        if verdict != alone and catalog[path] is _UNKNOWN:
            raise PostgresError(f"the members differ in {path}, and none can read the catalog of that database")
        if verdict != alone and not catalog[path].compared:
            verdict = alone
        if verdict.certain or verdict.sides:
            found[path][block], count = (verdict, lsn), count + (block not in found[path])
        if count > _MOST_PAGES or len(found) > 2 * FILES_KEPT:
            return found, True
    return found, False


def _by_member(session: Session, reading: Reading, members: Iterable[str], catalog: Catalog) -> Found:
    def read(path: str, member: str, blocks: Iterable[int]) -> Iterable[Page]:
        return session.ask(member, InspectPages({path: tuple(blocks)})).pages

    found: Found = {name: {} for name in members}
    for path, verdicts in reading.items():
        trusted = session.source if path in session.files else ""
        for name, block, kind in compare.settle(verdicts, catalog[path], partial(read, path), trusted):
            found[name].setdefault(path, {})[block] = kind
    return found


def confirm(
    session: Session, suspects: Iterable[Place], first: Barrier, scanned: Collection[str] = ()
) -> tuple[Found, Barrier]:
    """Check the known damage and the suspects, and record the result. Return it with the last barrier."""
    known, last = session.state.integrity, first
    places = itertools.chain(known_places(f for name in known.damaged for f in known.files_of(name)), suspects)
    session.show("reading the suspect pages")
    reading, cut = _reading(session, places, first, first, catalog := Catalog(session, first.current))
    if reading:
        last, earlier = barrier(session, first), reading
        session.show("reading the suspect pages again")
        again = ((path, block) for path in sorted(earlier) for block in sorted(earlier[path]))
        later, _ = _reading(session, again, first, last, catalog := Catalog(session, last.current))
        reading = {path: _common(earlier[path], verdicts) for path, verdicts in later.items()}
    found = _by_member(session, reading, last.positions, catalog)
    for name, files in ((name, files) for name, files in found.items() if name in first.positions):
        listed = {
            path: _described(session, path, kinds, last, catalog[path], _sound_lsn(name, kinds, reading[path]))
            for path, kinds in sorted(files.items())
        }
        spread = []
        if cut or last.problems or name not in last.current:  # the sound version may not have been read
            listed |= {old.path: old for old in known.files_of(name) if cut or old.kinds != ("invalid",)}
        else:
            unchosen = (
                f for f in known.files_of(name) if f.proven or not known.agree(name, session.source_of(f.path), f.path)
            )
            spread = [old for old in unchosen if _has_spread(session, name, old, reading, catalog)]
        unfinished = name in known.members and known.members[name].more and (cut or name not in scanned)
        record = MemberDamage(
            session.state.members[name].incarnation, tuple(listed.values()), unfinished or (cut and bool(files))
        )
        session.note(name, record, (f"{each.relation} (database {each.database or 'all'})" for each in spread))
    if cut and not any(found.values()):
        raise PostgresError("too many relations changed during the check; run it again")
    return found, last


def _sound_lsn(member: str, blocks: Iterable[int], verdicts: compare.Verdicts) -> int:
    return min(filter(None, (verdicts[n][0].expected_lsn(member, verdicts[n][1]) for n in blocks)), default=0)


def _described(
    session: Session, path: str, kinds: Mapping[int, str], last: Barrier, relation: Relation, sound_lsn: int
) -> DamagedFile:
    leader, appointment = last.positions[session.leader], session.state.appointment
    assert appointment is not None
    return DamagedFile(
        path,
        pages.runs_of(kinds, RUNS_KEPT),
        len(kinds),
        tuple(sorted(set(kinds.values()))),
        relation.database,
        relation.name,
        path[-1].isdecimal() and (relation.compared or relation is _UNKNOWN),
        Baseline(appointment.epoch, leader.horizon_lsn, leader.next_xid, sound_lsn),
    )


def _has_spread(
    session: Session, member: str, old: DamagedFile, left: Mapping[str, Collection[int]], catalog: Catalog
) -> bool:
    """PostgreSQL uses a zeroed or stale page without an error. WAL or a clone then makes all copies equal."""
    since = [entry for entry in session.state.history if entry.epoch >= old.baseline.epoch]
    if old.kinds == ("invalid",) or member not in {session.leader, *(entry.primary for entry in since)}:
        return False
    if any(
        e.epoch > old.baseline.epoch and e.change in {Change.RESTORE, Change.UPGRADE, Change.ROLLBACK} for e in since
    ):
        return False
    if not catalog[old.path].compared:  # VACUUM FULL copies what the primary reads, and removes the sound files
        table = session.ask(session.leader, AskRelations((old.path,), old.relation)).relations.get(old.path)
        return bool(old.baseline.sound_lsn) and (table is None or table.compared)
    gone = (place for place in known_places([old]) if place[1] not in left.get(old.path, ()))
    return any(pages.may_have_spread(each[member], old) for _, each in versions(session, (member,), gone))


def _common(first: compare.Verdicts, second: compare.Verdicts) -> dict[int, tuple[compare.Verdict, int]]:
    """Keep what both readings have reported. A page that was read during a write is invalid only once."""
    common = {}
    for block, (verdict, lsn) in second.items():
        earlier = first[block][0]
        certain = tuple(each for each in verdict.certain if each in earlier.certain)
        if verdict == earlier:
            common[block] = second[block]
        elif verdict.sides and earlier.sides:
            common[block] = replace(verdict, certain=certain), lsn
        elif certain:
            common[block] = compare.Verdict(certain), lsn
    return common
