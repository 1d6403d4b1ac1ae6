"""Which faults strike when: chosen by the seed alone, so that one seed is one schedule. Pure."""

import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from random import Random

BEGIN_WITHIN_S = 5.0
MOST_AT_A_TIME = 3
LOSS_SHARE = 0.85
"""of latent faults, the share that is combined with the loss of a host"""
TARGETS = ("primary", "primary", "standby", "raft leader", "any")
"""what a target is called; whom that is, is found when it is struck"""


@dataclass(frozen=True, slots=True)
class FaultKind:
    name: str
    hold_s: tuple[float, float] = (0.0, 0.0)
    """the shortest and the longest time that it lasts"""
    targets: tuple[str, ...] = TARGETS
    halts: bool = False
    """It stops a process that goes on later as if nothing had happened."""
    asynchronous: bool = True
    """Whether mode off promises anything about it."""
    latent: bool = False
    """Whether a host may be lost while this scenario lasts."""

    def applies(self, mode: str) -> bool:
        return self.asynchronous or mode != "off"


@dataclass(frozen=True, slots=True)
class Strike:
    at_s: float
    """after the round's begin"""
    kind: str
    target: str
    pick: float
    """0 to 1, among those that the target may mean, and for whatever else the fault has to choose"""
    hold_s: float


@dataclass(frozen=True, slots=True)
class Round:
    """Strikes that may overlap; the cluster heals before the next round."""

    number: int
    strikes: tuple[Strike, ...]
    staged: bool = False
    """Each strike starts when the previous one is in effect and has been held. They end in reverse order."""


def rounds(seed: int, faults: Sequence[FaultKind], operations: Sequence[FaultKind], mode: str) -> Iterator[Round]:
    """Without an end. Every kind comes before any comes again."""
    rng = Random(f"chaos {seed} {mode}")
    promised, asked = ([kind for kind in kinds if kind.applies(mode)] for kinds in (faults, operations))
    bag, errands = _bag(rng, promised), _bag(rng, asked)
    number = 0
    while True:
        kinds = _allowed([next(bag) for _ in range(rng.randint(1, MOST_AT_A_TIME))], mode)
        if rng.random() < 0.5:
            kinds.append(next(errands))
        strikes = [_strike(rng, kind) for kind in kinds]
        yield Round(number, tuple(sorted(strikes, key=lambda strike: strike.at_s)))
        number += 1


def with_scenarios(
    random_rounds: Iterator[Round], seed: int, scenarios: Sequence[FaultKind], loss: FaultKind, mode: str
) -> Iterator[Round]:
    """Follow each random round with a staged one. Every scenario comes before any comes again."""
    rng = Random(f"scenarios {seed} {mode}")
    numbers, bag = itertools.count(), _bag(rng, [kind for kind in scenarios if kind.applies(mode)])
    for round_ in random_rounds:
        yield replace(round_, number=next(numbers))
        kind = next(bag)
        yield _staged(rng, next(numbers), [kind, loss] if kind.latent and rng.random() < LOSS_SHARE else [kind])


def with_extras(random_rounds: Iterator[Round], seed: int, shares: Mapping[FaultKind, float]) -> Iterator[Round]:
    """Add each kind to its share of the rounds. None precedes the first fault, from which mode off may lose writes."""
    rng = Random(f"extras {seed}")
    for round_ in random_rounds:
        extras = [_strike(rng, kind) for kind, share in shares.items() if rng.random() < share]
        strikes = (*round_.strikes, *(replace(each, at_s=max(each.at_s, round_.strikes[0].at_s)) for each in extras))
        yield replace(round_, strikes=tuple(sorted(strikes, key=lambda strike: strike.at_s)))


def once_each(seed: int, kinds: Iterable[FaultKind], loss: FaultKind) -> Iterator[Round]:
    """Give each kind one round. A latent fault is always followed by the loss of the primary."""
    rng, of_primary = Random(f"once {seed}"), replace(loss, targets=("primary",))
    return (_staged(rng, number, [kind, of_primary] if kind.latent else [kind]) for number, kind in enumerate(kinds))


def _staged(rng: Random, number: int, kinds: Sequence[FaultKind]) -> Round:
    return Round(number, tuple(replace(_strike(rng, kind), at_s=0.0) for kind in kinds), staged=True)


def _allowed(kinds: list[FaultKind], mode: str) -> list[FaultKind]:
    """In mode off a primary is fenced by its own guard, or by its node for a guard that hangs: not both at a time."""
    if mode != "off":
        return kinds
    halting = [place for place, kind in enumerate(kinds) if kind.halts]
    return [kind for place, kind in enumerate(kinds) if place not in halting[1:]]


def _strike(rng: Random, kind: FaultKind) -> Strike:
    return Strike(
        at_s=round(rng.uniform(0, BEGIN_WITHIN_S), 3),
        kind=kind.name,
        target=rng.choice(kind.targets),
        pick=rng.random(),
        hold_s=round(rng.uniform(*kind.hold_s), 3),
    )


def _bag(rng: Random, kinds: Sequence[FaultKind]) -> Iterator[FaultKind]:
    while True:
        yield from rng.sample(kinds, len(kinds))
