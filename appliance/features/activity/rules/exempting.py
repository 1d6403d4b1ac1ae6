"""Describe exemptions, and write the commands that add one. A list is set whole, so a command repeats the others."""

import json
import shlex
from collections.abc import Collection, Iterable, Iterator

from appliance.cluster.activity.exemptions import Name, join_name
from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity.rules.sample import Client, Failure


def database_hint(policy: ActivityPolicy, database: str) -> str:
    return _hint("database", [(name,) for name in (*policy.exempt_databases, database)])


def role_hint(policy: ActivityPolicy, role: str) -> str:
    return _hint("role", [(name,) for name in (*policy.exempt_roles, role)])


def sequence_hint(policy: ActivityPolicy, name: Name) -> str:
    return _hint("sequence", [*policy.exempt_sequences, name])


def subscription_hint(policy: ActivityPolicy, name: Name) -> str:
    return _hint("subscription", [*policy.exempt_subscriptions, name])


def listed(policy: ActivityPolicy) -> list[str]:
    return [*(text for text, _ in _in_databases(policy)), *map(_role_text, policy.exempt_roles)]


def unmatched(
    policy: ActivityPolicy,
    databases: Collection[str],
    subscriptions: Collection[Name],
    missing: Collection[Name],
    missing_roles: Collection[str] = (),
) -> Iterator[str]:
    """Yield the exemptions that name nothing. `missing`: the sequences that their database is known to lack."""
    for text, name in _in_databases(policy):
        is_unknown_subscription = name in policy.exempt_subscriptions and name not in subscriptions
        if name[0] not in databases or name in missing or is_unknown_subscription:
            yield text
    yield from map(_role_text, missing_roles)


def without_exempt_roles(
    policy: ActivityPolicy, failures: Iterable[Failure], clients: Collection[Client]
) -> tuple[list[Failure], list[Client]]:
    """Where the log does not name the role of an error, the session's process does."""
    exempt_pids = {each.pid for each in clients if each.role in policy.exempt_roles}
    kept = [each for each in failures if each.role not in policy.exempt_roles and each.pid not in exempt_pids]
    return kept, [each for each in clients if each.pid not in exempt_pids]


def _role_text(role: str) -> str:
    return f"role {join_name((role,))}"


def _in_databases(policy: ActivityPolicy) -> Iterator[tuple[str, Name]]:
    for kind, names in (
        ("database", [(name,) for name in policy.exempt_databases]),
        ("sequence", policy.exempt_sequences),
        ("subscription", policy.exempt_subscriptions),
    ):
        yield from ((f"{kind} {join_name(name)}", name) for name in names)


def _hint(kind: str, names: Iterable[Name]) -> str:
    value = json.dumps([join_name(name) for name in names], ensure_ascii=False)
    return f"to exempt the {kind}, run `appliance config set {shlex.quote(f'activity.exempt_{kind}s={value}')}`"
