"""Write the commands that exempt an object. A list is set whole, so each command repeats the present exemptions."""

import json
import shlex
from collections.abc import Iterable

from appliance.cluster.activity.exemptions import Name, join_name
from appliance.cluster.activity.policy import ActivityPolicy


def database_hint(policy: ActivityPolicy, database: str) -> str:
    return _hint("database", [(name,) for name in (*policy.exempt_databases, database)])


def sequence_hint(policy: ActivityPolicy, name: Name) -> str:
    return _hint("sequence", [*policy.exempt_sequences, name])


def subscription_hint(policy: ActivityPolicy, name: Name) -> str:
    return _hint("subscription", [*policy.exempt_subscriptions, name])


def _hint(kind: str, names: Iterable[Name]) -> str:
    listed = json.dumps([join_name(name) for name in names], ensure_ascii=False)
    return f"to exempt the {kind}, run `appliance config set {shlex.quote(f'activity.exempt_{kind}s={listed}')}`"
