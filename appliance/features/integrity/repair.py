"""The operation `repair` (R29). Each round checks the known damage again, and then takes one step."""

import secrets
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress

from appliance.cluster.backup.commands import DiscardArtifacts
from appliance.cluster.backup.values import Selection
from appliance.cluster.integrity.values import DIFFERS, DISPUTED, FILE_ITSELF, NAME_A_SOURCE, OUTDATED
from appliance.cluster.records import Operation, OperationKind, Order, RestartWish
from appliance.features.integrity import compare
from appliance.features.integrity.files import is_map
from appliance.features.integrity.messages import AskPages, AskPosition, ForgetDamage, SealPages, StagePages
from appliance.features.integrity.pages import Page
from appliance.features.integrity.session import Session
from appliance.features.integrity.survey import (
    Barrier,
    Catalog,
    Found,
    Place,
    barrier,
    catch_up,
    confirm,
    position,
    versions,
)
from appliance.features.integrity.text import damage_in_words, dispute_in_words, overruled_in_words, spread_in_words
from appliance.features.integrity.verify import Result, scan
from appliance.ha.leader.operations import spec_of
from appliance.ha.model import requests
from appliance.node.runtime.clock import wall_time
from appliance.postgres.util.errors import PostgresError

_ATTEMPTS, _RESCANS = 4, 20
_PAGES_AT_ONCE = 16
_COPY = "the open copy"
_NO_SOURCE = "no member has a sound version"
_KEEP_PRIMARY = "if the primary's version is right, keep it with VACUUM FULL or REINDEX"
_NOT_FROM = (
    "not all of these pages were taken from {}; if it has lost some, name another source; if its shorter file is right,"
    " name that with --file; " + _KEEP_PRIMARY
)
Plan = Mapping[tuple[str, str], list[int]]
"""The blocks to fetch, by source and path. Those without a source are emptied."""


def repair(session: Session) -> Result:
    for earlier in _requested(session):
        with suppress(PostgresError):  # that of an earlier run; the pages show its result
            session.wait(earlier.id)
    try:
        return _Repair(session).run()
    finally:
        copy = session.cluster.view().state.backups.open_copy
        if copy is not None and any(each.id == copy.operation for each in _requested(session)):
            session.propose(DiscardArtifacts(copy.operation, "copy", Order(session.requester, "", wall_time())))


def _requested(session: Session) -> list[Operation]:
    return [each for each in session.cluster.view().state.operations if each.requester == session.requester]


def _is_same(page: Page, other: Page) -> bool:
    return page.readable and other.readable and page.digest == other.digest


class _Repair:
    def __init__(self, session: Session) -> None:
        self._session, self._attempts = session, Counter[tuple[str, ...]]()
        self._given_up: dict[str, str] = {}
        self._no_backup = ""
        """why no page can come from a backup"""

    def _damaged(self) -> list[str]:
        """Return the members to repair, with the leader last."""
        integrity = self._session.state.integrity
        named = (name for name in integrity.damaged if name in (integrity.scope.members or (name,)))
        if paths := self._session.files:
            named = (name for name in named if any(file.path in paths for file in integrity.files_of(name)))
        return sorted(named, key=lambda name: name == self._session.leader)

    def run(self) -> Result:
        session = self._session
        while before := self._damaged():
            found, last = confirm(session, (), barrier(session))
            session.try_each(set(before) - set(session.state.integrity.damaged), ForgetDamage(), 0)
            if not any(self._step(name, found, last) for name in self._damaged() if name not in self._given_up):
                break
        if (left := self._damaged()) or session.state.integrity.spread:
            return Result(False, "; ".join(filter(None, dict.fromkeys(self._reasons(left)))))
        restarted = dict.fromkeys(step.member for each in _requested(session) for step in each.steps)
        done = f"repaired {', '.join(restarted)}, and read the pages again" if restarted else "no page needs a repair"
        others = damage_in_words(session.state, session.state.integrity.damaged) or dispute_in_words(session.state)
        return Result(True, f"{done}{others and f'; but {others}'}")

    def _reasons(self, left: Collection[str]) -> Iterator[str]:
        state, named = self._session.state, self._session.source
        if dispute := dispute_in_words(state):
            yield f"{dispute}: {_NOT_FROM.format(named) if named else NAME_A_SOURCE}"
        for name in left:
            damage, why = damage_in_words(state, [name]), self._given_up[name]
            yield f"{damage or name}: {why}" if why else damage
        yield spread_in_words(state)

    def _step(self, member: str, found: Found, last: Barrier) -> bool:
        """Return whether the cluster has changed. Otherwise the member is given up."""
        session, files = self._session, self._session.state.integrity.files_of(member)
        remedy = (
            _KEEP_PRIMARY if files and not any(file.proven for file in files) else f"use `appliance reinit {member}`"
        )
        work = (member, *sorted(found.get(member, ())))
        self._attempts[work] += 1
        if member not in last.current:
            why = f"{last.problems.get(member, 'it is delayed')}; {remedy}"
        elif not all(last.positions[n].checksums and last.positions[n].full_page_writes for n in last.current):
            why = f"a repair needs data checksums and full_page_writes on every member; {remedy}"
        elif len(last.current) == 1:
            why = "a repair needs a second member that is running; otherwise use `appliance restore`"
        elif self._attempts[work] > (_ATTEMPTS if found[member] else _RESCANS):
            why = f"several attempts have not ended that ({session.ask(member, AskPosition()).text}); {remedy}"
        elif not found[member] and last.problems:
            why = f"they cannot be checked without {', '.join(last.problems)}"
        elif not found[member]:  # only damage that did not fit into the list is left
            scan(session, (member,), last)
            return True
        elif not any(f.replicated or not f.path[-1].isdecimal() for f in files):
            why = f"that file is not replicated; truncate an unlogged table, or {remedy}"
        elif self._replace(member, found, last):
            return True
        elif not self._undisputed(member, found):
            why = ""
        else:
            why = (
                f"{_NO_SOURCE} that is known to be current, and {self._no_backup}; rebuild an index with REINDEX, see"
                " `appliance backup extract --help`, or accept a version with `appliance repair --source MEMBER`"
            )
        self._given_up[member] = why
        return False

    def _replace(self, member: str, found: Found, last: Barrier) -> bool:
        session, horizons = self._session, {name: last.horizon(name) for name in last.current}
        plan = self._from_members(member, found, last)
        if not plan and not self._no_backup and (places := self._undisputed(member, found)):
            try:
                plan, horizons[_COPY] = self._from_backup(member, places, last)
            except PostgresError as error:
                self._no_backup = f"no backup can be used: {error}"
        if not plan:
            return False
        if member == session.leader:
            self._switch_over(found, last)
        else:
            self._write(member, plan, min(horizons.get(source, min(horizons.values())) for source, _ in plan), last)
        return True

    def _places(self, member: str, found: Found) -> list[Place]:
        paths = found[member].keys() & (self._session.files or found[member])
        return sorted((path, block) for path in paths for block in found[member][path])

    def _undisputed(self, member: str, found: Found) -> list[Place]:
        """Return the member's damaged pages, without the files in which the members differ."""
        disputed = {path for files in found.values() for path, kinds in files.items() if DISPUTED & set(kinds.values())}
        return [place for place in self._places(member, found) if place[0] not in disputed]

    def _from_members(self, member: str, found: Found, last: Barrier) -> Plan:
        session, plan = self._session, defaultdict[tuple[str, str], list[int]](list)
        known, end_lsn = session.state.integrity, position(session, session.leader).lsn
        catalog, incomplete = Catalog(session, last.current), set[str]()
        for (path, block), by_member in versions(session, last.current, self._places(member, found)):
            kinds = {name: kind for name in last.current if (kind := found[name].get(path, {}).get(block))}
            unsound, named = set(kinds), session.source_of(path)
            if last.problems:  # the member that showed a version to be stale may be among these
                unsound |= {name for name in known.damaged if any(f.has(path, block) for f in known.files_of(name))}
            if member == named and kinds[member] in OUTDATED:
                raise PostgresError(overruled_in_words(named, path))
            if is_map(path) or kinds[member] == "surplus":
                plan["", path].append(block)
            elif not DISPUTED & set(kinds.values()) and (source := compare.source(by_member, unsound, end_lsn)):
                plan[source, path].append(block)
            elif named not in by_member or kinds.get(named, DIFFERS) not in DISPUTED:
                incomplete.add(path)
            elif _is_same(by_member[member], by_member[named]):
                continue
            elif by_member[named].readable and by_member[named].lsn:
                plan[named, path].append(block)
            elif compare.may_empty(by_member, named, block, catalog[path], insists=path in session.files):
                plan["", path].append(block)
            else:
                incomplete.add(path)
        # PostgreSQL reports a missing file, but would read a partial one without an error.
        skipped = {path for path in incomplete if FILE_ITSELF in found[member][path]}
        return {key: blocks for key, blocks in plan.items() if key[1] not in skipped}

    def _from_backup(self, member: str, places: Collection[Place], last: Barrier) -> tuple[Plan, int]:
        """Open a copy at the end of the archive, or move it there. Return the plan and the copy's horizon."""
        session, backups = self._session, self._session.state.backups
        if backups.catalog is None or not backups.catalog.windows:
            raise PostgresError("there is none")
        if backups.open_copy and all(each.id != backups.open_copy.operation for each in _requested(session)):
            raise PostgresError("a copy is open, so run `appliance backup close` first")
        session.show("restoring a backup")
        databases = {file.database for name in self._damaged() for file in session.state.integrity.files_of(name)}
        selection = Selection(min(databases) if len(databases) == 1 else "", keep_s=86400.0, allow_damage=True)
        session.wait(session.request(spec_of(OperationKind.OPEN).request_type(selection)))
        host, plan = self._host(_COPY), defaultdict[tuple[str, str], list[int]](list)
        if not (own := position(session, host, AskPosition(checkpoint=True, of_copy=True))).in_recovery:
            raise PostgresError("a table was locked exclusively at the end of the archive, so try again")
        copied, end_lsn = versions(session, (host,), places, of_copy=True), position(session, session.leader).lsn
        for ((path, block), copy), (_, present) in zip(copied, versions(session, last.current, places), strict=True):
            later = sum(compare.is_later(page, copy[host], end_lsn) for page in present.values())
            if compare.source(copy, (), 0) and later < 2:  # one damaged header may be wrong
                plan[_COPY, path].append(block)
        if not plan:
            raise PostgresError(f"the newest sound one lacks the pages of {member} too")
        return plan, own.horizon_lsn

    def _host(self, source: str) -> str:
        if source != _COPY:
            return source
        if (copy := self._session.state.backups.open_copy) is None:
            raise PostgresError("the copy of the backup was closed")
        return copy.member

    def _switch_over(self, found: Found, last: Barrier) -> None:
        """The next leader continues. It may have damage only where this one has it too."""
        session, state = self._session, self._session.state
        if sum(each.kind.moves_primary for each in _requested(session)) >= _ATTEMPTS:
            raise PostgresError(f"the leader has damaged pages after {_ATTEMPTS} switchovers")
        session.show(f"switching over from {session.leader}")
        own, others = (
            found[session.leader],
            sorted(n for n in last.current - {session.leader} if not state.members[n].nofailover),
        )
        better = [
            n for n in others if all(kinds.keys() <= own.get(path, {}).keys() for path, kinds in found[n].items())
        ]
        undecided = {
            n for n in others for p, kinds in found[n].items() if DIFFERS in kinds.values() and not session.source_of(p)
        }
        better = sorted(set(better) - undecided, key=lambda name: (name != session.source, name))
        named = better[0] if better and set(others) <= set(state.integrity.damaged) else ""
        if undecided and not named and set(others) <= set(state.integrity.unfit):
            raise PostgresError(f"no standby can take over, because {dispute_in_words(state)}: {NAME_A_SOURCE}")
        if others and not named and set(others) <= set(state.integrity.unfit):
            raise PostgresError(
                f"no standby can take over from {session.leader}, because {damage_in_words(state, others)}. The"
                " primary's version may be outdated: compare it with a backup (`appliance backup extract --help`)"
                f" before you accept it with `appliance repair --source {session.leader}`"
            )
        session.wait(session.request(requests.Switchover(named, session.leader, allow_unfit=bool(named))))

    def _write(self, member: str, plan: Plan, horizon_lsn: int, last: Barrier) -> None:
        session, attempt = self._session, secrets.token_hex(8)
        session.show(f"fetching the pages for {member}")
        for (source, path), blocks in plan.items():
            for at in range(0, len(blocks), _PAGES_AT_ONCE):
                wanted = AskPages(path, tuple(blocks[at : at + _PAGES_AT_ONCE]), source == _COPY)
                session.ask(member, StagePages(attempt, self._host(source), wanted))
        leader = position(session, session.leader)
        if leader.horizon_lsn > max(horizon_lsn, last.horizon(session.leader)):
            return  # the member would stop at a later checkpoint
        if problem := catch_up(session, (member,), leader.lsn).get(member):
            raise PostgresError(f"{member}: {problem}")
        session.ask(member, SealPages(attempt, leader.timeline, horizon_lsn))
        session.show(f"restarting {member}")
        session.wait(session.request(requests.Restart(RestartWish((member,), "standby"))))
