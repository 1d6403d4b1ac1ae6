"""Report the subscriptions that a restore has disabled, until the operator enables or drops them."""

from collections.abc import Iterator
from contextlib import suppress

from appliance.ha.model.observation import Alert
from appliance.node.health.logins import Logins
from appliance.postgres.util.errors import PostgresError

_UNMARK = """
SELECT to_json(count(*)) FROM (SELECT set_config('synchronous_commit', 'local', false), pg_replication_origin_drop($1)
  WHERE NOT pg_is_in_recovery()) AS dropped
"""
_SHOWN = 5


def subscription_alerts(marked: list[list[str]], logins: Logins, home: str) -> Iterator[Alert]:
    for origin in (origin for origin, name, _ in marked if not name):
        with suppress(PostgresError), logins.session(home) as ask:
            ask(_UNMARK, origin)
    if names := [f"{name} in database {database}" for _, name, database in marked if name]:
        listed = ", ".join(names[:_SHOWN]) + f" and {len(names) - _SHOWN} more" * (len(names) > _SHOWN)
        message = f"a restore has disabled subscription {listed}: a publisher does not resend the later changes"
        hint = (
            "set its slot_name to NONE, drop it, empty its tables and subscribe again with a new slot;"
            " enable it only if it received nothing after the restored moment and no other cluster uses its slot"
        )
        yield Alert("subscription.restored", message, hint)
