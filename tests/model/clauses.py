"""Each clause of the rules, how it is left out, and a small world in which that does harm."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from appliance.cluster import apply, elections, progress, synchronous
from appliance.cluster.commands import ChangeSync, Depose, NoteProgress, OpenElection
from appliance.cluster.values import SyncSet
from appliance.frozen import replace
from appliance.ha.agent import connection_gate, decide, fencing, promotion, sync_apply, votes
from appliance.ha.agent import startup as start
from appliance.ha.agent import upstream as standby
from appliance.ha.model import predicates
from appliance.ha.model.actions import EndSenders, MarkWal, Propose, ShowSync
from appliance.node.agent import report
from tests.model import model, world
from tests.model.play import LEAVES, OPENS, VOTES, Choice, acts, appoints, event, of, proposes
from tests.model.steps import Kind
from tests.model.world import Budget, sync_set

Patch = Callable[[object], None]
BOTH, ONE, NONE = sync_set(1, "n1", "n2"), sync_set(1, "n1"), sync_set(0)


@dataclass(frozen=True, slots=True)
class Clause:
    without: Patch
    left: Budget
    noticed: str
    """how the words of the check begin that notices"""
    listed: tuple[SyncSet, ...] = (BOTH,)
    nodes: int = 3
    wanted_k: int = 1
    after: tuple[Choice, ...] = ()
    """steps that lead to where it matters"""
    late_reports: bool = False
    twin: Patch | None = None
    """what guards the same and is left out with it; without that alone nothing happens, since this clause holds"""


def rule_without(name: str, lie: Callable) -> Patch:
    """A rule of `decide` that is told what it wants to hear."""

    def patch(monkeypatch):
        rules = tuple(lie(rule) if rule.__name__ == name else rule for rule in decide.RULES)
        monkeypatch.setattr(decide, "RULES", rules)

    return patch


def everywhere(name: str, make: Callable, *modules) -> Patch:
    def patch(monkeypatch):
        for module in modules:
            monkeypatch.setattr(module, name, make(getattr(module, name)))

    return patch


def together(*patches: Patch) -> Patch:
    def patch(monkeypatch):
        for each in patches:
            each(monkeypatch)

    return patch


def _lowest(votes):
    return min(votes, key=lambda vote: vote.position, default=None)


def _loaded_anyway(promote):
    def rule(state, seen, policy):
        instance = seen.instance and replace(seen.instance, sync_version=state.sync_now.version)
        return promote(state, replace(seen, instance=instance), policy)

    rule.__name__ = "promote"
    return rule


def _vote_with(**changes):
    def make(cast_vote):
        def vote(state, seen):
            instance, notes = seen.instance, seen.notes
            if instance is not None:
                wanted = {k: v for k, v in changes.items() if k != "pledge"}
                instance = replace(instance, **wanted)
            if "pledge" in changes and state.election is not None:
                notes = replace(notes, pledge=state.election.number)
            return cast_vote(state, replace(seen, instance=instance, notes=notes))

        return vote

    return make


def _unpledged(upstream):
    return lambda state, node, pledge, relay="": upstream(state, node, 0, relay)


def _unpledged_resumes(may_resume):
    """Neither what it pledged nor what it was fenced in is looked at."""

    def resume(state, seen):
        return may_resume(state, replace(seen, notes=replace(seen.notes, pledge=0, fenced_epoch=0)))

    return resume


def _any_election(eligible):
    return lambda state, vote: eligible(state, replace(vote, election=state.election.number if state.election else 0))


def _one_less(meets):
    def loose(versions, voters):
        members, k = synchronous.union(versions)
        return k > 0 and len(members.intersection(voters)) >= len(members) - k

    return loose


def _newest(union):
    return lambda versions: union(tuple(versions)[-1:])


def _largest_k(union):
    def largest(versions):
        versions = tuple(versions)
        return union(versions)[0], max((listed.wanted.k for listed in versions), default=0)

    return largest


def _primary_of_any_data(suffice):
    def loose(grounds, voters):
        return bool(grounds) and (grounds[0].node in voters or suffice(grounds, voters))

    return loose


def _nobody_is_enough(meets):
    return lambda versions, voters: (synchronous.union(versions)[1] == 0 and bool(voters)) or meets(versions, voters)


def _next_is_enough(suffice):
    return lambda grounds, voters: suffice(tuple(replace(g) for g in grounds[:1]), voters)


def _any_version(finalise):
    return lambda state, command: finalise(
        state, replace(command, version=state.sync_now.version, epoch=state.appointment.epoch)
    )


def _wal_first(settle):
    """y is noted before every walsender has shown x."""

    def rule(state, seen, policy):
        progress = seen.sync
        if progress.first_lsn is not None and progress.second_lsn is None and not state.settled:
            found = sync_apply._follow_wal(state.sync_now, seen.instance, progress, "") if seen.instance else None
            if found is not None and found.actions:
                return found
        return settle(state, seen, policy)

    rule.__name__ = "settle_sync"
    return rule


def constant(value) -> Callable:
    return lambda _: lambda *args, **kwargs: value


def absent(rule):
    def nothing(state, seen, policy):
        return None

    nothing.__name__ = rule.__name__
    return nothing


def _pledge_kept_nowhere(notes_lost):
    return lambda node: node._replace(notes=notes_lost(node).notes)


def _rebuild_at_once(rebuild):
    def accept(state, command):
        answer = rebuild(replace(state, appointment=None), command)
        return answer if isinstance(answer, str) else replace(answer, appointment=state.appointment)

    return accept


def _keeps_holders(rebuild):
    def accept(state, command):
        answer = rebuild(state, command)
        if isinstance(answer, str):
            return answer
        return replace(answer, appointment=replace(answer.appointment, holders=state.appointment.holders))

    return accept


def _next_in_line(change):
    """As if what it names were the next version."""

    def accept(state, command):
        before = replace(state.sync_now, version=command.version - 1)
        return change(replace(state, sync=(*state.sync[:-1], before)), command)

    return accept


def _more_than_it_has(cast_vote):
    def vote(state, seen):
        said = cast_vote(state, seen)
        return said and replace(said, position=replace(said.position, lsn=said.position.lsn + 1))

    return vote


def _with_the_wal(promote):
    def rule(state, seen, policy):
        held, instance = state.appointment, seen.instance
        if held is not None and instance is not None and instance.in_recovery:
            start = held.start
            timeline = max(instance.timeline, start.timeline)
            instance = replace(instance, timeline=timeline, lsn=start.lsn, replayed_lsn=start.lsn)
        directory = replace(seen.directory, reverted=False)  # R13b also notices less WAL than the vote had
        return promote(state, replace(seen, instance=instance, directory=directory), policy)

    rule.__name__ = "promote"
    return rule


def _of_any_data(eligible):
    def counts(state, vote):
        member = state.members.get(vote.node)
        return eligible(state, vote if member is None else replace(vote, incarnation=member.incarnation))

    return counts


OPEN = proposes(OpenElection)
APPOINT_N1 = appoints("n1", "n1", "n2", wanted=sync_set(1, "n2"))
FAILOVER = (OPEN, *of("n1", VOTES), *of("n2", VOTES), APPOINT_N1)
TO_N1 = proposes(ChangeSync, epoch=1, version=2, wanted=sync_set(1, "n1"))
LOADS = (
    event("n0", Kind.READ_LOG),
    acts("n0", "settings"),
    event("n0", Kind.POSTMASTER_RELOAD),
    acts("n0", "settle_sync", ShowSync),
)


def settles(standby):
    """Choose the steps after which n0 may finalize a set of this standby alone."""
    return (
        *LOADS,
        acts("n0", "settle_sync", MarkWal, first=True),
        acts("n0", "settle_sync", EndSenders),
        event("n0", Kind.SENDER_RELOAD, standby),
        event(standby, Kind.RECEIVE),
        acts("n0", "settle_sync", MarkWal, first=False),
        event(standby, Kind.RECEIVE),
    )


AGAIN = (
    event("n0", Kind.WRITE),
    event("n0", Kind.POSTGRES_CRASH),
    acts("n0", "crashed"),
    OPEN,
    event("n0", Kind.READ_LOG),
    acts("n0", "pledge"),
    acts("n0", "start_standby"),
    *of("n1", VOTES[:3]),
    *of("n2", VOTES[:3]),
    appoints("n0", "n1", "n2", k=1),
)
"""n0 is appointed again with a commit that nobody else has."""
TWO = sync_set(2, "n1", "n2")
AHEAD = (
    event("n0", Kind.WRITE),
    event("n1", Kind.RECEIVE),
    OPEN,
    *of("n1", VOTES),
    *of("n2", VOTES),
    appoints("n1", "n1", "n2", k=1),
)
"""n1 is appointed with a commit that only n0 has too: n2 alone would have sufficed to be elected without it."""


def _of_any_position(confirming):
    return lambda instance, lsn: frozenset(sender.member for sender in instance.senders)


REBUILDS_NEVER = everywhere("needs_rebuild", constant(None), predicates, decide, start, votes)
"""A node takes whatever data it finds for its own; the others see by the incarnation that it is not."""

CLAUSES: Mapping[str, Clause] = {
    "R5a: who is appointed again with more than others have opens gated": Clause(
        everywhere("admits", constant(True), connection_gate, model),
        Budget(elections=1, writes=1, crashes=1),
        "next",
        after=(*AGAIN, *of("n0", OPENS)),
    ),
    "R5a: who is ahead of others that suffice to elect one of them opens gated": Clause(
        everywhere("admits", constant(True), connection_gate, model),
        Budget(elections=1, writes=1),
        "next",
        listed=(TWO,),
        wanted_k=2,
        after=(*AHEAD, *of("n1", OPENS)),
    ),
    "R5a: the gate opens when as many as an election allows for have what was there": Clause(
        everywhere("_confirming", _of_any_position, connection_gate),
        Budget(elections=1, writes=1, crashes=1),
        "next",
        after=(*AGAIN, *of("n0", OPENS)),
    ),
    "R5: opens with the set of its appointment loaded (T9)": Clause(
        rule_without("promote", _loaded_anyway),
        Budget(elections=1),
        "listed",
        after=(
            OPEN,
            *of("n0", LEAVES),
            *of("n1", VOTES[:3]),
            appoints("n0", wanted=sync_set(1, "n1")),
        ),
        twin=everywhere("standby_admits", constant(True), connection_gate),
    ),
    "R5: never opens or restarts below its pledge (T1; `crashed` guards it too)": Clause(
        together(
            everywhere("may_resume", _unpledged_resumes, predicates, decide, fencing, promotion, start),
            rule_without("crashed", absent),
        ),
        Budget(elections=1, crashes=1),
        "R5",
        after=(
            OPEN,
            event("n0", Kind.READ_LOG),
            acts("n0", "fence_newer_epoch"),
            acts("n0", "pledge"),
            event("n0", Kind.AGENT_RESTART, 0),
            acts("n0", "restart_in_place"),
        ),
    ),
    "R6: the pledge is on disk before the vote (T3)": Clause(
        together(everywhere("cast_vote", _vote_with(pledge=True), report), rule_without("pledge", absent)),
        Budget(elections=1, crashes=1, writes=1),
        "next",
        after=(
            OPEN,
            event("n1", Kind.READ_LOG),
            acts("n1", "follow"),
            event("n1", Kind.RECEIVER_EXIT),
            event("n2", Kind.READ_LOG),
            acts("n2", "follow"),
            event("n2", Kind.RECEIVER_EXIT),
            APPOINT_N1,
        ),
    ),
    "R6: lost notes are a lost pledge, and so lost data (T3)": Clause(
        everywhere("notes_lost", _pledge_kept_nowhere, model),
        Budget(elections=1, crashes=1, losses=1, writes=1),
        "appointed",
        after=(*FAILOVER, event("n2", Kind.HOST_CRASH), event("n2", Kind.LOSE_NOTES)),
    ),
    "R5: never opens without the WAL of the winning vote": Clause(
        rule_without("promote", _with_the_wal),
        Budget(elections=1),
        "R5",
        after=FAILOVER,
        twin=everywhere("cast_vote", _more_than_it_has, report),
    ),
    "R6: the receiver is gone before the vote": Clause(
        everywhere("cast_vote", _vote_with(receiver_running=False, upstream=""), report),
        Budget(elections=1),
        "fenced",
    ),
    "R6: a running primary stops before it votes (T1; `fence_newer_epoch` guards it too)": Clause(
        together(
            everywhere("cast_vote", _vote_with(in_recovery=True), report), rule_without("fence_newer_epoch", absent)
        ),
        Budget(elections=1),
        "fenced",
        after=(OPEN,),
    ),
    "R6: with a pledge it takes WAL from no older primary (T1)": Clause(
        everywhere("upstream", _unpledged, standby, model),
        Budget(elections=1, writes=1, crashes=1),
        "appointed",
        after=(*FAILOVER, event("n2", Kind.AGENT_RESTART, 0)),
    ),
    "R6: a vote counts in its own election only (T3)": Clause(
        everywhere("eligible", _any_election, elections),
        Budget(elections=2, writes=1),
        "next",
        late_reports=True,
        after=(
            proposes(Depose),
            OPEN,
            *of("n0", LEAVES),
            *of("n1", VOTES[:3]),
            *of("n2", VOTES[:3]),
            event("n0", Kind.REPORT),
            event("n1", Kind.REPORT),
            event("n2", Kind.REPORT),
            appoints("n0", "n0", "n1", "n2"),
            *of("n0", OPENS),
            event("n2", Kind.READ_LOG),
            acts("n2", "follow"),
            event("n2", Kind.CONNECT, "n0"),
            event("n2", Kind.RECEIVE),
            event("n0", Kind.WRITE),
            event("n2", Kind.RECEIVE),
        ),
    ),
    "R7: so many votes that each quorum has one": Clause(
        everywhere("meets", _one_less, synchronous),
        Budget(writes=1),
        "next",
    ),
    "R7: with an empty set the previous primary alone": Clause(
        everywhere("meets", _nobody_is_enough, synchronous),
        Budget(writes=1),
        "next",
        listed=(NONE,),
        nodes=2,
    ),
    "R7: the candidate is the highest": Clause(
        everywhere("best", lambda _: _lowest, elections),
        Budget(writes=1),
        "next",
    ),
    "R7: `apply` refuses what the votes do not show (T4)": Clause(
        everywhere("may_appoint", constant(None), elections),
        Budget(elections=1, writes=1),
        "next",
    ),
    "R7: the previous primary counts with the data that it was appointed with": Clause(
        everywhere("suffice", _primary_of_any_data, synchronous),
        Budget(elections=1, crashes=1, writes=1, copies=1),
        "appointed",
        listed=(NONE,),
        nodes=2,
        after=(event("n0", Kind.WRITE), event("n0", Kind.HOST_CRASH), event("n0", Kind.OLDER_COPY)),
        twin=together(REBUILDS_NEVER, everywhere("eligible", _of_any_data, elections)),
    ),
    "R7a: until it is final what sufficed before is asked for too": Clause(
        everywhere("suffice", _next_is_enough, synchronous),
        Budget(elections=1, writes=1),
        "next",
        after=(event("n0", Kind.WRITE), event("n1", Kind.RECEIVE), OPEN, *of("n1", VOTES), *of("n2", VOTES)),
    ),
    "R7a: the appointment keeps what sufficed before": Clause(
        everywhere("_before", constant(()), elections),
        Budget(elections=1, writes=1),
        "next",
        after=(event("n0", Kind.WRITE), event("n1", Kind.RECEIVE), OPEN, *of("n1", VOTES), *of("n2", VOTES)),
    ),
    "R8: the union of all S (T5)": Clause(
        everywhere("union", _newest, synchronous),
        Budget(changes=1, writes=1),
        "next",
    ),
    "R8: the smallest k (T5)": Clause(
        everywhere("union", _largest_k, synchronous),
        Budget(changes=1, writes=1),
        "next",
        listed=(sync_set(2, "n1", "n2"),),
    ),
    "R8 (a): a commit waits, if the change starts from an empty set (T7)": Clause(
        everywhere("_began_empty", constant(False), sync_apply),
        Budget(changes=1, writes=1),
        "listed",
        listed=(NONE,),
        nodes=2,
    ),
    "R8 (a): the checkpointer is seen outside a reload first (T7)": Clause(
        everywhere("outside_reload", constant(True), model),
        Budget(changes=2, cuts=1),
        "listed",
        listed=(ONE,),
        nodes=2,
        after=(
            event("n1", Kind.DISCONNECT),
            event("n0", Kind.SENDER_EXIT),
            proposes(ChangeSync, wanted=NONE),
            *LOADS,
            event("n0", Kind.CHECKPOINTER_READ),
        ),
    ),
    "R8 (a): no standby loads an empty set (T7)": Clause(
        everywhere(
            "waits_for", lambda real: lambda state, node, in_recovery: real(state, node, in_recovery=False), world
        ),
        Budget(elections=2),
        "next",
        listed=(NONE,),
        nodes=2,
    ),
    "R8 (b): each walsender of a listed member has shown x": Clause(
        everywhere("_follow_walsenders", constant(None), sync_apply),
        Budget(changes=1, writes=1),
        "listed",
    ),
    "R8 (c): y is noted only then (T6)": Clause(
        rule_without("settle_sync", _wal_first),
        Budget(changes=1, writes=1),
        "next",
        listed=(sync_set(1, "n1", "n2", "n3"),),
        nodes=4,
        wanted_k=2,
        after=(
            proposes(ChangeSync, wanted=sync_set(2, "n1", "n2", "n3")),
            *LOADS,
            acts("n0", "settle_sync", MarkWal, first=True),
            acts("n0", "settle_sync", MarkWal, first=False),
            event("n0", Kind.SENDER_RELOAD, "n1"),
            event("n0", Kind.WRITE),
            event("n1", Kind.RECEIVE),
            event("n1", Kind.RECEIVE),
            event("n1", Kind.RECEIVE),
            event("n0", Kind.SENDER_RELOAD, "n2"),
            event("n0", Kind.SENDER_RELOAD, "n3"),
        ),
    ),
    "R8 (d): k of the new S have y": Clause(
        everywhere("_follow_wal", constant(None), sync_apply),
        Budget(changes=1, writes=1, cuts=1),
        "next",
        listed=(NONE,),
        nodes=2,
    ),
    "R8: a finalisation names the newest version (T8)": Clause(
        everywhere("finalise", _any_version, synchronous),
        Budget(changes=2, late=1),
        "next",
        after=(
            TO_N1,
            *settles("n1"),
            acts("n0", "settle_sync", Propose, Kind.ACT_LATE),
            event("n2", Kind.CONNECT, "n0"),
            proposes(ChangeSync, epoch=1, version=3, wanted=sync_set(1, "n2")),
        ),
    ),
    "R8: a change names the version after the newest (T8)": Clause(
        everywhere("change", _next_in_line, synchronous),
        Budget(changes=2, late=1, writes=1),
        "next",
        after=(
            proposes(ChangeSync, Kind.PROPOSE_LATE, epoch=1, version=2, wanted=ONE),
            proposes(ChangeSync, epoch=1, version=2, wanted=sync_set(1, "n2")),
            *settles("n2"),
            acts("n0", "settle_sync", Propose),
        ),
    ),
    "R8: an agent never loads a lower version (T8)": Clause(
        everywhere("behind", constant(None), decide),
        Budget(changes=1, crashes=1),
        "listed",
        after=(TO_N1, *settles("n1"), acts("n0", "settle_sync", Propose), event("n0", Kind.AGENT_RESTART, 0)),
    ),
    "R13: a vote counts with the data that the cluster knows": Clause(
        everywhere("eligible", _of_any_data, elections),
        Budget(elections=1, crashes=1, writes=1, copies=1),
        "appointed",
        listed=(ONE,),
        nodes=2,
        after=(
            event("n0", Kind.WRITE),
            event("n1", Kind.RECEIVE),
            event("n1", Kind.HOST_CRASH),
            event("n1", Kind.OLDER_COPY),
        ),
        twin=REBUILDS_NEVER,
    ),
    "R13b: the vote of a reverted standby does not count": Clause(
        everywhere("reverted", constant(False), progress),
        Budget(writes=1, notes=1, crashes=1, reverts=1),
        "next",
        after=(
            event("n0", Kind.WRITE),
            event("n1", Kind.RECEIVE),
            proposes(NoteProgress),
            event("n1", Kind.HOST_CRASH),
        ),
    ),
    "R13b: the vote of a reverted primary does not count": Clause(
        everywhere("reverted", constant(False), progress),
        Budget(writes=1, notes=1, crashes=1, reverts=1),
        "next",
        after=(
            event("n0", Kind.WRITE),
            event("n1", Kind.RECEIVE),
            proposes(NoteProgress),
            event("n0", Kind.HOST_CRASH),
        ),
    ),
    "R13: no rebuild while in a set, nor of the appointed": Clause(
        everywhere("_rebuild", _rebuild_at_once, apply),
        Budget(losses=1, crashes=1),
        "kept",
    ),
    "R13: who rebuilds is no holder any more (T11)": Clause(
        everywhere("_rebuild", _keeps_holders, apply),
        Budget(elections=1, losses=1, crashes=1),
        "kept",
        after=(
            *FAILOVER,
            *of("n1", OPENS),
            event("n0", Kind.HOST_CRASH),
            event("n0", Kind.LOSE_DATA),
            event("n0", Kind.RETURN, 0),
            event("n0", Kind.READ_LOG),
        ),
    ),
}
