"""R9a as a timed model of one primary and its Raft leaders, independent of the product's code.

Times are ticks of clocks that run alike. R7 is taken as given, so a successor may acknowledge commits as soon as its
election is open. `without` names a rule to leave out.
"""

from typing import NamedTuple

SHORT, LONG = 2, 4
"""The two values of failure_timeout. No age matters beyond the longer one."""


class World(NamedTuple):
    timeout: int = LONG
    config_age: int = LONG
    sync: str = "none"
    """`none`: k = 0. Then a standby is `listed`, `seen` by the primary, and `final`."""
    stopping_age: int | None = None
    """how long this Raft leader has seen a manual failover stop the primary"""
    silence: int = 0
    election: str = "none"
    """`planned`, `proposed`, then `open`"""
    suspects: bool = False
    request_age: int | None = None
    grant: int | None = None
    """in the response that is on its way"""
    reads_left: int = 0
    reads_whole_lease: bool = True


def _older(age):
    return None if age is None else min(age + 1, LONG)


class ReadLease:
    def __init__(self, without=""):
        self.start, self._without = World(), without

    def has(self, rule):
        return rule != self._without

    def fault(self, world):
        answers = world.reads_left > 0 or world.reads_whole_lease or not self.has("a statement waits")
        return "the primary answers beside its successor" if answers and world.election == "open" else ""

    def steps(self, world):
        yield "time passes", self._tick(world)
        yield from self._primary(world)
        yield from self._leader(world)
        if world.election == "none":
            yield from self._operator(world)

    def _tick(self, world):
        return world._replace(
            config_age=_older(world.config_age),
            stopping_age=_older(world.stopping_age),
            silence=_older(world.silence),
            request_age=_older(world.request_age),
            reads_left=max(0, world.reads_left - 1),
        )

    def _primary(self, world):
        idle = world._replace(request_age=None, grant=None)
        if world.request_age is None:
            yield "asks for a renewal", world._replace(request_age=0)
        else:
            yield "a message is lost", idle
        if world.grant is not None:
            passed = world.request_age if self.has("a grant counts from the request") else 0
            yield "takes the grant", idle._replace(reads_left=max(world.reads_left, world.grant - passed))
        if world.sync == "listed":
            shortens = self.has("the holder shortens its read lease before a set is final")
            yield "sees its first standby", world._replace(sync="seen", reads_whole_lease=not shortens)
        if world.sync == "seen":
            yield "finalises the set", world._replace(sync="final")

    def _leader(self, world):
        is_locked = world.election == "proposed" and self.has("no confirmation follows the proposal")
        if world.request_age is not None and world.grant is None and world.election != "open" and not is_locked:
            withholds = world.stopping_age is not None and self.has("a manual failover stops the grants")
            yield "confirms", world._replace(silence=0, grant=0 if withholds else world.timeout)
        if world.election == "none" and world.sync == "final":
            yield from self._plans(world)
        if world.election == "planned":
            has_renewed = world.suspects and world.silence < world.timeout and self.has("the silence is checked again")
            yield "proposes", world._replace(election="none" if has_renewed else "proposed")
        if world.election == "proposed":
            yield "the election opens", world._replace(election="open")
        if world.election != "open":  # a proposal that survives the change is applied before the next barrier
            silence = 0 if self.has("a new Raft leader waits") else LONG
            stopping_age = None if world.stopping_age is None else 0
            yield "another node leads", world._replace(silence=silence, stopping_age=stopping_age, election="none")

    def _plans(self, world):
        if world.config_age < LONG and self.has("a longer grant is waited for"):
            return
        if world.silence >= world.timeout:
            yield "suspects the primary", world._replace(election="planned", suspects=True)
        if world.stopping_age is not None and world.stopping_age >= world.timeout:
            yield "gives up on its stop", world._replace(election="planned", suspects=False)

    def _operator(self, world):
        if world.timeout == LONG:
            yield "failure_timeout is lowered", world._replace(timeout=SHORT, config_age=0)
        if world.stopping_age is None:
            yield "a manual failover begins", world._replace(stopping_age=0)
        if world.sync == "none":
            yield "a standby streams", world._replace(sync="listed")
