"""Pinned clients and refusals in `status` and `/metrics`. Pinning is normal; only a pool that it fills is reported."""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from appliance.features.sessions.counts import bounded, by_group
from appliance.ha.model.pooling.pooled_clients import ClientCount, PooledClients
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import Finding
from appliance.words import counted

if TYPE_CHECKING:
    from appliance.api.http.prometheus import Page

_UNPIN = (
    "turn off the drivers' statement caches with the options that `appliance dsn --via router` prints,"
    " or raise max_connections or the pool's size"
)


def of_cluster(status: CurrentStatus) -> PooledClients:
    """Add up all members, because the routers' read ports lead to the standbys."""
    members = [seen.report.pooled_clients or PooledClients() for seen in status.heard().values()]
    return PooledClients(
        pinned=bounded(by_group(count for member in members for count in member.pinned)),
        refused=bounded(by_group(count for member in members for count in member.refused)),
        is_full=any(member.is_full for member in members),
    )


def findings(status: CurrentStatus) -> Iterator[Finding]:
    """Report clients that fail or wait because others are pinned. A router reports its own waiting clients."""
    heard = status.heard()
    for name, seen in sorted(heard.items()):
        if (own := seen.report.pooled_clients) is not None and own.is_full:
            message = f"{name} refuses pooled clients, because too many are pinned to a server connection"
            yield Finding("sessions.pool_pinned", "degraded", name, message, _UNPIN, application=True)
    leader = heard.get(status.state.leader or "")
    if leader is None or leader.report.pooled_clients is None:
        return
    pinned = Counter[tuple[str, str]]()
    for count in leader.report.pooled_clients.pinned:
        pinned[count.role, count.database] += count.count
    for name, seen in sorted(heard.items()):
        for pool in seen.report.full_pools:
            # The module does not know through which pooler a client has come.
            if (clients := pinned[pool.role, pool.database]) >= pool.connections:
                message = (
                    f"clients of {pool.role} in {pool.database} wait in the PgBouncer of {name}: its pool has"
                    f" {counted(pool.connections, 'connection')}, and {counted(clients, 'client')} pinned"
                )
                yield Finding("sessions.pool_pinned", "degraded", name, message, _UNPIN, application=True)


def metrics(page: "Page", status: CurrentStatus) -> None:
    if (clients := status.snapshot.report.pooled_clients) is None:
        return
    pinned = "The pooled clients that keep their connection to this member."
    page.rows("appliance_pooled_clients_pinned", "gauge", pinned, _rows(clients.pinned))
    refused = "The pooled clients' statements that this member has refused since PostgreSQL started."
    page.rows("appliance_pooled_refusals_total", "counter", refused, _rows(clients.refused))


def _rows(counts: Iterable[ClientCount]) -> list[dict[str, object]]:
    return [{"role": c.role, "database": c.database, "reason": c.reason, "value": c.count} for c in counts]
