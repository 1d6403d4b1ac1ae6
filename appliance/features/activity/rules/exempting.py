"""Describe exemptions, and write the commands that add one. A list is set whole, so a command repeats the others."""

import json
import shlex
from collections.abc import Collection, Iterable, Iterator

from appliance.cluster.activity.exemptions import Name, join_name
from appliance.cluster.activity.policy import ActivityPolicy


def database_hint(policy: ActivityPolicy, database: str) -> str:
    return _hint("database", [(name,) for name in (*policy.exempt_databases, database)])


def sequence_hint(policy: ActivityPolicy, name: Name) -> str:
    return _hint("sequence", [*policy.exempt_sequences, name])


def subscription_hint(policy: ActivityPolicy, name: Name) -> str:
    return _hint("subscription", [*policy.exempt_subscriptions, name])


def listed(policy: ActivityPolicy) -> list[str]:
    return [text for text, _ in _described(policy)]


def unmatched(
    policy: ActivityPolicy, databases: Collection[str], subscriptions: Collection[Name], missing: Collection[Name]
) -> Iterator[str]:
    """Yield the exemptions that name nothing. `missing`: the sequences that their database is known to lack."""
    for text, name in _described(policy):
        is_unknown_subscription = name in policy.exempt_subscriptions and name not in subscriptions
        if name[0] not in databases or name in missing or is_unknown_subscription:
            yield text


def _described(policy: ActivityPolicy) -> Iterator[tuple[str, Name]]:
    for kind, names in (
        ("database", [(name,) for name in policy.exempt_databases]),
        ("sequence", policy.exempt_sequences),
        ("subscription", policy.exempt_subscriptions),
    ):
        yield from ((f"{kind} {join_name(name)}", name) for name in names)


def _hint(kind: str, names: Iterable[Name]) -> str:
    value = json.dumps([join_name(name) for name in names], ensure_ascii=False)
    return f"to exempt the {kind}, run `appliance config set {shlex.quote(f'activity.exempt_{kind}s={value}')}`"
