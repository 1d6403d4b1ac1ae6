"""The operation `repair` (R29). Each round checks the known damage again, and then takes one step."""

import secrets
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from contextlib import suppress

from appliance.cluster.backup.commands import DiscardArtifacts
from appliance.cluster.backup.values import Selection
from appliance.cluster.records import Operation, OperationKind, Order, RestartWish
from appliance.features.integrity import pages
from appliance.features.integrity.files import is_map
from appliance.features.integrity.messages import AskPages, AskPosition, ForgetDamage, SealPages, StagePages
from appliance.features.integrity.session import Session
from appliance.features.integrity.survey import Barrier, Found, barrier, catch_up, confirm, position, versions
from appliance.features.integrity.text import damage_in_words, spread_in_words
from appliance.features.integrity.verify import Result, scan
from appliance.ha.leader.operations import spec_of
from appliance.ha.model import requests
from appliance.node.runtime.clock import wall_time
from appliance.postgres.util.errors import PostgresError

_ATTEMPTS, _RESCANS = 4, 20
_PAGES_AT_ONCE = 16
_COPY = "the open copy"
_NO_SOURCE = "no member has a sound version"
Plan = Mapping[tuple[str, str], list[int]]
"""The blocks to fetch, by source and path."""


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
        return sorted(named, key=lambda name: name == self._session.leader)

    def run(self) -> Result:
        session = self._session
        while before := self._damaged():
            found, last = confirm(session, (), barrier(session))
            session.try_each(set(before) - set(session.state.integrity.damaged), ForgetDamage(repaired=True), 0)
            if not any(self._step(name, found, last) for name in self._damaged() if name not in self._given_up):
                break
        if (left := self._damaged()) or session.state.integrity.spread:
            reasons = (f"{damage_in_words(session.state, [name])}: {self._given_up[name]}" for name in left)
            return Result(False, "; ".join(filter(None, (*reasons, spread_in_words(session.state)))))
        restarted = dict.fromkeys(step.member for each in _requested(session) for step in each.steps)
        done = f"repaired {', '.join(restarted)}, and read the pages again" if restarted else "no page needs a repair"
        others = damage_in_words(session.state, session.state.integrity.damaged)
        return Result(True, f"{done}{others and f'; but {others}'}")

    def _step(self, member: str, found: Found, last: Barrier) -> bool:
        """Return whether the cluster has changed. Otherwise the member is given up."""
        session, remedy = self._session, f"use `appliance reinit {member}`"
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
        elif not any(f.replicated or not f.path[-1].isdecimal() for f in session.state.integrity.files_of(member)):
            why = f"that file is not replicated; truncate an unlogged table, or {remedy}"
        elif self._replace(member, found, last):
            return True
        else:
            why = (
                f"{_NO_SOURCE}, and {self._no_backup}; rebuild an index with REINDEX, or see `appliance backup extract`"
            )
        self._given_up[member] = why
        return False

    def _replace(self, member: str, found: Found, last: Barrier) -> bool:
        session, horizons = self._session, {name: last.horizon(name) for name in last.current}
        plan = self._from_members(member, found, last)
        if not plan and not self._no_backup:
            try:
                plan, horizons[_COPY] = self._from_backup(member, found[member])
            except PostgresError as error:
                self._no_backup = f"no backup can be used: {error}"
        if not plan:
            return False
        if member == session.leader:
            self._switch_over(found, last)
            return True
        self._write(member, plan, min(horizons[source] for source, _ in plan), last)
        return True

    def _from_members(self, member: str, found: Found, last: Barrier) -> Plan:
        session, plan = self._session, defaultdict[tuple[str, str], list[int]](list)
        places = ((path, block) for path, blocks in found[member].items() for block in sorted(blocks))
        known, end_lsn = session.state.integrity, position(session, session.leader).lsn
        for (path, block), by_member in versions(session, last.current, places):
            unsound = {name for name in last.current if block in found[name].get(path, ())}
            if last.problems:  # the member that showed a version to be stale may be among these
                unsound |= {name for name in known.damaged if any(f.has(path, block) for f in known.files_of(name))}
            if source := session.leader if is_map(path) else pages.source(by_member, unsound, end_lsn):
                plan[source, path].append(block)
        return plan

    def _from_backup(self, member: str, files: Mapping[str, Collection[int]]) -> tuple[Plan, int]:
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
        places = ((path, block) for path, blocks in files.items() for block in sorted(blocks))
        for (path, block), by_member in versions(session, (host,), places, of_copy=True):
            if pages.source(by_member, (), 0):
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
        named = better[0] if better and set(others) <= set(state.integrity.damaged) else ""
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
