"""Remove a worker group. Each step follows from the catalog and the cluster state, so a new primary continues it."""

from appliance.cluster.citus.commands import ChangeRemoval
from appliance.cluster.citus.groups import linked_groups, open_primary
from appliance.cluster.citus.values import Removal, RemovalStage
from appliance.cluster.links.commands import EndLink
from appliance.cluster.records import Order
from appliance.features.citus.rules.rows import are_synced, rows_of
from appliance.features.citus.runtime import catalog, rebalance
from appliance.features.citus.runtime.duty import Round, Shared
from appliance.features.citus.runtime.session import Session, Sessions
from appliance.frozen import replace
from appliance.node.runtime.clock import wall_time
from appliance.postgres.util.errors import PostgresError

_STALL_S = 3600.0
_LOST_S = 30.0
"""Longer than a failover. A group that has been silent for this long is removed without its help."""
_TAKES_SHARDS = "SELECT citus_set_node_property($1, $2, 'shouldhaveshards', $3)"
_PREPARED = """
SELECT groupid FROM run_command_on_all_nodes($1) JOIN pg_dist_node USING (nodeid)
WHERE groupid <> $2 AND NOT (success AND result = '0')
"""


def advance(shared: Shared, sessions: Sessions, now: Round, removal: Removal) -> None:
    """Take the next step. Raises PostgresError."""
    group = next(number for number, link in linked_groups(now.state).items() if link.id == removal.link)
    card, seen, order = now.cards[group], now.links.get(removal.link), Order(at=wall_time())
    is_lost = seen is not None and seen.silent_s > _LOST_S
    if removal.stage is RemovalStage.UNLINKING:
        if is_lost or (card.citus is not None and card.citus.removed):
            shared.propose(EndLink(removal.link, order=order))
    elif removal.stage is RemovalStage.CANCELLING:
        if all(_is_restored(sessions[name], group) for name in now.databases):
            shared.propose(ChangeRemoval(removal, None, order))
    else:
        is_down = is_lost or not open_primary(card)
        if all(_is_gone(sessions[name], group, removal, is_down=is_down) for name in now.databases):
            shared.propose(ChangeRemoval(removal, replace(removal, stage=RemovalStage.UNLINKING), order))


def _is_restored(session: Session, group: int) -> bool:
    if catalog.running_job(session) is not None:
        rebalance.stop(session)
        return False
    for row in rows_of(catalog.node_rows(session), group, "primary"):
        if not row.active:
            session.ask_long("SELECT citus_activate_node($1, $2)", *row.address, stall_s=_STALL_S)
        if not row.takes_shards:
            session.ask(_TAKES_SHARDS, *row.address, True)
    return True


def _is_gone(session: Session, group: int, removal: Removal, *, is_down: bool) -> bool:
    if catalog.running_job(session) is not None:
        return False
    rows = catalog.node_rows(session, with_shards=True)
    own = sorted((row for row in rows if row.group == group), key=lambda row: row.role == "primary")
    if not own:
        _expect_resolved(session, group)
        return True
    primary = own[-1]
    if is_down and primary.active and not primary.shards:  # otherwise Citus sends it every change of the catalog
        _expect_resolved(session, group)
        session.ask_long("SELECT citus_disable_node($1, $2, synchronous => true)", *primary.address)
    elif not are_synced(rows):
        return False
    elif primary.takes_shards and primary.active:
        session.ask(_TAKES_SHARDS, *primary.address, False)
    elif primary.shards:
        if not rebalance.start(session, drain_only=True, block_writes=removal.block_writes):
            raise PostgresError(f"Citus finds no way to move {primary.shards} shards of database {session.database}")
    else:
        session.ask_long("CALL citus_cleanup_orphaned_resources()", stall_s=_STALL_S)
        _expect_resolved(session, group)
        session.ask_long("SELECT citus_remove_node($1, $2)", *own[0].address)
    return False


def _expect_resolved(session: Session, group: int) -> None:
    """Only the group that has started a transaction knows whether it is committed."""
    prefix = f"citus_{group}_"
    count = f"SELECT count(*) FROM pg_prepared_xacts WHERE starts_with(gid, '{prefix}')"  # noqa: S608
    if others := session.column(_PREPARED, count, group):
        raise PostgresError(f"group {others[0]} is unreachable, or has prepared transactions {prefix}*")
