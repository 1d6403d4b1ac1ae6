"""Decide which sequences are near their end, and whether the application still needs one that has reached it."""

import math
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from appliance.cluster.activity.exemptions import Name, split_name
from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity.rules import exempting, words
from appliance.ha.model.observation import Alert

_IN_USE_S = 600.0
"""A sequence counts as in use for this time after the last sign of that."""
_LEAST_CALLS = 4
_LEAST_CALLS_PER_S = 0.15
"""This check, pg_dump and monitoring tools read a sequence too, but less often."""


class SequenceUse(NamedTuple):
    share: float
    database: str
    sequence: str
    """with its schema, quoted as in SQL"""
    last_value: int
    limit: int
    column: str
    """the column whose type sets the limit; empty if the sequence's own limit is lower"""
    exhausted: bool
    fills_column: bool = False
    has_chosen_limit: bool = False
    """the limit is a MAXVALUE or MINVALUE that is not the end of a type"""
    reads: int = 0
    """of its page; a nextval() that fails counts too, although it changes nothing"""
    checked_s: float = 0.0
    used_s: float = -math.inf
    """the last time at which the application was seen using it"""

    @property
    def name(self) -> Name:
        return (self.database, *split_name(self.sequence))


def with_use(found: Iterable[SequenceUse], earlier: Iterable[SequenceUse], now_s: float) -> Iterator[SequenceUse]:
    """Compare a new reading of one database with the previous one."""
    before = {each.sequence: each for each in earlier}
    for each in found:
        last = before.get(each.sequence)
        used_s = -math.inf if last is None else last.used_s
        if last is not None and _is_needed(last, each, now_s):
            used_s = now_s
        yield each._replace(checked_s=now_s, used_s=used_s)


def _is_needed(before: SequenceUse, after: SequenceUse, now_s: float) -> bool:
    if after.last_value != before.last_value:
        # A sequence with a chosen limit, such as one for 500 tickets, is meant to reach it.
        return after.fills_column and not after.has_chosen_limit
    least = max(_LEAST_CALLS, _LEAST_CALLS_PER_S * (now_s - before.checked_s))
    is_refusing = before.exhausted and after.reads - before.reads >= least
    return is_refusing and (after.fills_column or not after.has_chosen_limit)


def checked(fullest: Iterable[SequenceUse], policy: ActivityPolicy) -> list[SequenceUse]:
    return [
        each
        for each in fullest
        if each.database not in policy.exempt_databases and each.name not in policy.exempt_sequences
    ]


def sequence_alerts(fullest: Iterable[SequenceUse], policy: ActivityPolicy) -> Iterator[Alert]:
    limit = policy.sequence_used_share
    near = [each for each in checked(fullest, policy) if limit is not None and each.share >= limit]
    near.sort(key=lambda each: (-each.share, each.database, each.sequence))
    for exhausted in (False, True):
        yield from words.worst(_alert(each, policy) for each in near if each.exhausted == exhausted)


def _alert(each: SequenceUse, policy: ActivityPolicy) -> Alert:
    critical = each.exhausted and each.checked_s - each.used_s < _IN_USE_S
    bound = f"column {each.column}" if each.column else "the sequence"
    state = "is exhausted" if each.exhausted else f"has used {int(each.share * 1000) / 10:g}% of its range"
    message = (
        f"sequence {each.sequence} in database {each.database} {state}:"
        f" it is at {each.last_value}, and {bound} ends at {each.limit}"
    )
    if critical:
        message += "; the application still uses it"
    widened = "NO MAXVALUE" if each.limit > 0 else "NO MINVALUE"
    hint = f"raise the limit: ALTER SEQUENCE {each.sequence} AS bigint {widened}"
    if each.column:
        hint = (
            f"change {each.column} and the columns that refer to it to bigint, which rewrites their tables, and"
            f" run ALTER SEQUENCE {each.sequence} AS bigint"
        )
    hint = f"{hint}; {exempting.sequence_hint(policy, each.name)}"
    return Alert("sequence.exhausted" if each.exhausted else "sequence.near_limit", message, hint, critical)
