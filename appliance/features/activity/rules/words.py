"""Describe sessions for findings and the status page. These are open, so they get no text that a client has chosen."""

from collections.abc import Iterable, Sequence

from appliance.features.activity.rules.sample import CLIENT, Holder
from appliance.features.activity.rules.summary import Blocked, Process
from appliance.frozen import replace
from appliance.ha.model.observation import Alert
from appliance.words import counted, span

NAMED = 5
"""So many findings of one kind are reported, because every member receives them in each report."""


def worst(alerts: Iterable[Alert]) -> list[Alert]:
    """Return the critical ones first, and otherwise keep the order. The last one counts those that are left out."""
    ranked = sorted(alerts, key=lambda alert: not alert.critical)
    if len(ranked) <= NAMED:
        return ranked
    last = ranked[NAMED - 1]
    return [*ranked[: NAMED - 1], replace(last, message=f"{last.message}; {len(ranked) - NAMED} more are not listed")]


def name_of(process: Process) -> str:
    return f"prepared transaction {process.xid}" if process.xid else f"process {process.pid}"


def describe(process: Process) -> str:
    """Return a text such as `process 812 (role app, idle in transaction, transaction 2 min old)`."""
    facts = [f"role {process.role}" if process.kind == CLIENT or process.xid else process.kind]
    if process.kind == CLIENT:
        facts.append(_state(process.wait))
    if process.began:
        facts.append(f"{'prepared' if process.xid else 'began'} {span(process.age_s)} ago")
    return f"{name_of(process)} ({', '.join(facts)})"


def _state(wait: str) -> str:
    if wait.startswith("idle"):
        return wait
    return "running" if wait == "CPU" else f"waiting for {wait}"


def tree_line(row: Blocked) -> str:
    if not row.depth:
        return f"{describe(row.process)} blocks {counted(row.blocks, 'session')}"
    subject = f"{name_of(row.process)} waits"
    if row.sessions > 1:
        subject = f"{name_of(row.process)} and {row.sessions - 1} more wait"
    waited = span(row.waited_s) if row.waited_s else "under 1 s"
    blocks = f", and blocks {row.blocks}" if row.blocks else ""
    return f"{'   ' * (row.depth - 1)}└─ {subject} {waited} for {row.lock}{blocks}"


def describe_holders(holders: Sequence[Holder]) -> str:
    return "; ".join(
        f"role {each.role} holds {each.connections} in database {each.database}"
        f" ({each.active} active, {each.idle_in_transaction} idle in transaction)"
        for each in holders[:2]
    )


def signal_command(verb: str, member: str, process: Process) -> str:
    """`--began` keeps the command away from a later transaction, which a pooler may run in the same process."""
    return f"`appliance activity {verb} {process.pid} --member {member} --began {process.began}`"


def way_to_end(member: str, process: Process) -> str:
    """Return how to end a transaction that holds locks or a snapshot."""
    if process.xid:
        return (
            f"it survives a restart and a failover; run COMMIT PREPARED or ROLLBACK PREPARED in database"
            f" {process.database}, as its transaction manager decided; `appliance activity` shows its name"
        )
    if process.wait.endswith("SyncRep"):
        return "its commit waits for a synchronous standby; check the standbys in `appliance status`"
    if process.kind == "startup":
        return "a transaction on the primary holds the lock; find it with `appliance activity`"
    if process.kind == CLIENT:
        return f"{signal_command('terminate', member, process)} ends the session and rolls back its transaction"
    if process.kind == "autovacuum worker":
        return f"{signal_command('cancel', member, process)} interrupts it, and autovacuum starts again later"
    return f"wait for the {process.kind}, or stop the work that has started it"
