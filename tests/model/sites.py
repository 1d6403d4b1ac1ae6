"""R25 and R26 as a timed model of two sites and an arbiter, independent of the product's code.

A site is one log with one node. Time passes in ticks, and any message may be lost or arrive a tick late, which covers
every partition. Odd terms belong to site 0 and even terms to site 1. `without` names a rule to leave out.
"""

from typing import NamedTuple

from tests.model.search import Found, trace

ANSWER, AFTER, SEEN, WORD = 1, 2, 2, 2
"""In ticks: how long a confirmation counts, the silence that outlasts it, and how long an open primary and an
operator's statement count."""
SWITCHOVER, PROMOTION, FAILOVER, STATEMENT = "switchover", "promotion", "failover", "statement"


class Term(NamedTuple):
    number: int = 1
    cause: str = SWITCHOVER

    @property
    def owner(self):
        return 1 - self.number % 2


class Site(NamedTuple):
    # In its log:
    term: Term = Term()
    waits: bool = False
    bound: bool = False
    peer_bound: bool = False
    """the peer's last card says that it needs a site lease"""
    # In its process:
    up: bool = True
    primary: bool = False
    heard: Term = Term()
    confirmed: int = 0
    seen: int = 0
    word: int = 0
    silence: int = 0
    """since it last confirmed the peer's term, or started"""
    armed: bool = False
    """it has heard that the peer needs a site lease"""
    peer_stopped: int = 0
    """the term for which the peer has reported that it has stopped"""
    late: Term | None = None
    """a confirmation or a grant that is under way"""
    late_ticks: int = 0
    # On its disks:
    behind: bool = False
    held_off: bool = False
    """an operator keeps it off until it can reach the peer"""


class Arbiter(NamedTuple):
    term: Term = Term()
    holder: int | None = 0
    silence: int = 0
    told: frozenset = frozenset({0, 1})


class World(NamedTuple):
    sites: tuple
    arbiter: Arbiter | None
    faults: int

    def with_site(self, i, **changes):
        return self._replace(sites=tuple(s._replace(**changes) if n == i else s for n, s in enumerate(self.sites)))


class Sites:
    def __init__(self, *, arbiter, faults, terms, without=""):
        self.terms, self.without = terms, without
        site = Site(bound=arbiter, peer_bound=arbiter, armed=arbiter)
        east = site._replace(primary=True, confirmed=ANSWER, seen=0 if arbiter else SEEN)
        self.start = World((east, site._replace(behind=True)), Arbiter() if arbiter else None, faults)

    def has(self, rule):
        return rule != self.without

    def fault(self, world):
        if all(site.primary for site in world.sites):
            return "two writable sites"
        if any(site.primary and site.behind and site.term.cause == SWITCHOVER for site in world.sites):
            return "a switchover has lost commits"
        return ""

    def steps(self, world):
        yield "time passes", self._tick(world)
        for i, site in enumerate(world.sites):
            for step in (self._work, self._ask, self._ask_arbiter, self._operate) if site.up else ():
                yield from ((f"site {i} {name}", after) for name, after in step(world, i))
            yield from ((f"site {i} {name}", after) for name, after in self._power(world, i))
        if world.arbiter is not None and world.faults:
            spent, arbiter = world._replace(faults=world.faults - 1), world.arbiter
            silence = 0 if self.has("an arbiter counts from its start") else AFTER
            yield "the arbiter restarts", spent._replace(arbiter=arbiter._replace(silence=silence))
            yield (
                "the arbiter is emptied",
                spent._replace(arbiter=Arbiter(holder=None, silence=silence, told=frozenset())),
            )

    def may_write(self, i, site):
        if site.term.owner != i or site.waits:
            return False
        if site.heard > site.term and self.has("a higher term stops the primary"):
            return False
        if site.bound and self.has("a primary needs a site lease"):
            return site.confirmed > 0
        return max(site.confirmed, site.seen, site.word) > 0 or not self.has("a cold start asks the peer")

    def _counts_primary(self, site):
        return not (site.bound and self.has("a primary needs a site lease"))

    def _tick(self, world):
        for i, before in enumerate(world.sites):
            site = before._replace(
                confirmed=max(0, before.confirmed - 1),
                seen=SEEN if before.primary and self._counts_primary(before) else max(0, before.seen - 1),
                word=max(0, before.word - self.has("a statement expires")),
                silence=min(AFTER, before.silence + before.up),
                late_ticks=before.late is not None,
            )
            world = world.with_site(i, **site._replace(primary=site.primary and self.may_write(i, site))._asdict())
        arbiter = world.arbiter
        return world._replace(arbiter=arbiter and arbiter._replace(silence=min(AFTER, arbiter.silence + 1)))

    def _power(self, world, i):
        site, peer = world.sites[i], world.sites[1 - i]
        if site.up and world.faults:
            word = 0 if self.has("a statement expires") else site.word
            logged = (site.term, site.waits, site.bound, site.peer_bound)
            off = Site(*logged, up=False, heard=site.term, behind=site.behind, word=word)
            yield "is powered off", world.with_site(i, **off._asdict())._replace(faults=world.faults - 1)
        if not site.up:
            silence = 0 if self.has("a site counts from its start") else AFTER
            started = world.with_site(i, up=True, held_off=False, silence=silence)
            if not site.held_off or not self.has("a start asks the peer before the arbiter"):
                yield "starts", started
            elif peer.up:
                started = started.with_site(i, peer_bound=peer.bound)
                yield "starts and reaches the peer", self._hear(self._hear(started, i, peer.term), 1 - i, site.term)

    def _hear(self, world, i, term):
        """A site logs the term before its next step, so `heard` and the log differ only in the mutants."""
        site = world.sites[i]
        if term.number <= site.term.number:
            return world
        if site.primary and not self.has("a higher term stops the primary"):
            return world.with_site(i, heard=term)
        waits = term.owner == i and term.cause != SWITCHOVER and self.has("a grant waits for the site's own silence")
        return world.with_site(i, term=term, heard=term, waits=waits, primary=False, confirmed=0, seen=0, word=0)

    def _work(self, world, i):
        site, peer = world.sites[i], world.sites[1 - i]
        has_wal = not (site.behind and site.term.cause == SWITCHOVER and self.has("the new site reaches the end"))
        if not site.primary and self.may_write(i, site) and has_wal:
            opened = world.with_site(
                i,
                primary=True,
                seen=SEEN * self._counts_primary(site),
                behind=site.behind and site.term.cause == SWITCHOVER,
            )
            yield "opens a primary", opened.with_site(1 - i, behind=True)
        if site.primary:
            yield "stops its primary", world.with_site(i, primary=False)
        if site.behind and peer.up and not peer.primary and not peer.behind:
            yield "receives all WAL", world.with_site(i, behind=False)
        if world.faults and not site.behind and not peer.behind and peer.term.owner == 1 - i:
            yield "loses its standby leader", world.with_site(i, behind=True)._replace(faults=world.faults - 1)
        leased = site.peer_bound or not self.has("silence counts only if the peer needs a site lease")
        silent = site.term.cause == FAILOVER and leased and site.silence >= AFTER
        if site.waits and (site.peer_stopped == site.term.number or silent):
            yield "stops waiting", world.with_site(i, waits=False)
        if site.late is not None:
            heard = self._hear(world.with_site(i, late=None, late_ticks=0), i, site.late)
            fresh = not site.late_ticks or not self.has("a confirmation counts from the question")
            confirms = fresh and site.late.number == heard.sites[i].term.number
            yield "gets a late answer", heard.with_site(i, confirmed=ANSWER) if confirms else heard

    def _answered(self, world, i, name, term):
        yield name, world.with_site(i, confirmed=ANSWER)
        if world.faults and world.sites[i].late is None:
            yield f"{name}, with a delay", world.with_site(i, late=term)._replace(faults=world.faults - 1)

    def _ask(self, world, i):
        if not world.sites[1 - i].up:
            return
        world = self._hear(self._hear(world, 1 - i, world.sites[i].term), i, world.sites[1 - i].term)
        site, peer = world.sites[i], world.sites[1 - i]
        stopped = peer.term.number if peer.term.owner == i and not peer.primary else 0
        world = world.with_site(i, peer_stopped=stopped if site.waits else 0, armed=peer.bound, peer_bound=peer.bound)
        if world.arbiter is not None and not site.bound:
            world = world.with_site(i, bound=True, primary=False, seen=0, word=0)
        if stopped == site.term.number:
            yield from self._answered(world.with_site(1 - i, silence=0), i, "is confirmed by the peer", peer.term)
        else:
            yield "asks the peer", world

    def _ask_arbiter(self, world, i):
        site, arbiter = world.sites[i], world.arbiter
        if arbiter is None:
            return
        arbiter = arbiter._replace(term=max(arbiter.term, site.term, key=lambda t: t.number), told=arbiter.told | {i})
        ready, silent = len(arbiter.told) == 2, arbiter.silence >= AFTER
        wants = site.term.owner != i and site.armed and site.silence >= AFTER and site.term.number < self.terms
        if (
            wants
            and ready
            and arbiter.term.number == site.term.number
            and (silent or not self.has("the arbiter waits"))
        ):
            holder = arbiter.holder if self.has("the arbiter waits") else i
            granted = arbiter._replace(term=Term(site.term.number + 1, FAILOVER), holder=holder)
            yield "gets a grant that is lost", world._replace(arbiter=granted)
            if world.faults and site.late is None:
                late = world._replace(arbiter=granted, faults=world.faults - 1)
                yield "gets a grant, with a delay", late.with_site(i, late=granted.term, late_ticks=True)
            yield "gets a grant", self._hear(world._replace(arbiter=granted), i, granted.term)
        world = self._hear(world._replace(arbiter=arbiter), i, arbiter.term)
        free = arbiter.holder == i or silent or (arbiter.term.cause == SWITCHOVER and arbiter.holder is not None)
        if ready and arbiter.term.owner == i and (free or not self.has("the arbiter confirms one site at a time")):
            world = world._replace(arbiter=arbiter._replace(holder=i, silence=0))
            yield from self._answered(world, i, "is confirmed by the arbiter", arbiter.term)
        else:
            yield "asks the arbiter", world

    def _operate(self, world, i):
        site, peer = world.sites[i], world.sites[1 - i]
        number, owns = site.term.number, site.term.owner == i
        if number >= self.terms:
            return
        fresh = {"confirmed": 0, "seen": 0, "word": 0, "peer_stopped": 0}
        stopped = not site.primary or not self.has("the primary stops before the handover")
        if owns and not site.waits and stopped and not site.behind and (not peer.behind or site.primary):
            term = Term(number + 1, SWITCHOVER)
            yield "hands over", world.with_site(i, term=term, heard=term, **fresh)
        if not owns:
            term = Term(number + 1, PROMOTION)
            waits = self.has("a promotion waits for a peer that answers")
            yield "is promoted", world.with_site(i, term=term, heard=term, waits=waits, **fresh)
        idle = not (
            peer.primary or peer.seen or (peer.word and self.has("a statement expires")) or site.bound or peer.bound
        )
        idle = idle or not self.has("statements are true")
        silent = site.silence >= AFTER or not self.has("a statement needs silence")
        if (idle or not peer.up) and silent and not site.primary:
            term = Term(number + (2 if owns else 1), STATEMENT)
            stated = world.with_site(i, term=term, heard=term, waits=False, bound=False, **fresh | {"word": WORD})
            holds = world.arbiter is not None and not peer.up
            yield "gets the statement that the peer is stopped", stated.with_site(1 - i, held_off=holds)


def search(model):
    """Visit every state, breadth first, until one has a fault."""
    came = {model.start: None}
    queue = [model.start]
    for world in queue:
        if fault := model.fault(world):
            return Found(len(came), fault, trace(came, world), complete=False)
        for name, after in model.steps(world):
            if after not in came:
                came[after] = (world, name)
                queue.append(after)
    return Found(len(came))
