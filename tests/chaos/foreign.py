"""Replication clients that are not members (R7b). They run on the clients' host."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

from appliance.cli.term.exits import Code
from tests.chaos.field import FOREIGN_ROLE, HEAL_LIMIT_S, Field
from tests.chaos.hosts import copy, pg_ctl, scratch_directory, session, sql, start_tool
from tests.chaos.scenarios import EFFECT_LIMIT_S, STANDBY, scenario
from tests.harness.findings import await_finding, frozen
from tests.harness.network import CLIENT
from tests.harness.node import Node
from tests.harness.processes import send

OTHER_NAMES = ("*", '"*"', "{member}@*", "walreceiver", "nightly backup")
CREATE_ROLE = f"DO $$BEGIN CREATE ROLE {FOREIGN_ROLE} LOGIN REPLICATION; EXCEPTION WHEN duplicate_object THEN END$$"
REINIT_LIMIT_S = 120
SLOT = "chaos_feed"


@scenario("foreign sender with plain name", STANDBY)
def plain_name(field: Field, node: Node, pick: float) -> Iterator[None]:
    with _receiver(field, node.name) as primary:
        _expect_uncounted(field, primary, f"usename = '{FOREIGN_ROLE}'")
        yield


@scenario("foreign sender with other name", STANDBY)
def other_name(field: Field, node: Node, pick: float) -> Iterator[None]:
    with _receiver(field, Random(pick).choice(OTHER_NAMES).format(member=node.name)) as primary:
        _expect_uncounted(field, primary, f"usename = '{FOREIGN_ROLE}'")
        yield


@scenario("foreign sender with bound name", STANDBY, asynchronous=False)
def bound_name(field: Field, node: Node, pick: float) -> Iterator[None]:
    """PostgreSQL counts it, so the primary's node must terminate it. It reconnects every five seconds."""
    primary = field.cluster.primary()
    before = len(primary.logged("action.done", action="EndWalsenders"))
    with _receiver(field, _standby_name(node)):
        await_finding(field.cluster, primary, "replication.foreign")
        field.wait_until(
            lambda: len(primary.logged("action.done", action="EndWalsenders")) > before,
            EFFECT_LIMIT_S,
            "the foreign walsender is terminated",
        )
        yield


@scenario("subscriber with member name", STANDBY, asynchronous=False)
def subscriber(field: Field, node: Node, pick: float) -> Iterator[None]:
    """A logical walsender counts by its application_name like a physical one."""
    primary, bound = field.cluster.primary(), Random(pick).random() < 0.5
    sql(primary, f"SELECT pg_create_logical_replication_slot('{SLOT}', 'test_decoding')")
    with _receiver(field, _standby_name(node) if bound else node.name, logical=True):
        if bound:
            await_finding(field.cluster, primary, "replication.foreign")
        else:
            _expect_uncounted(field, primary, f"usename = '{FOREIGN_ROLE}'")
        yield

    def dropped() -> bool:
        """The slot has survived a failover. A copy that is dropped takes the others with it."""
        drop = f"SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '{SLOT}'"
        found = [sql(member, drop) for member in field.cluster.data()]
        kept = [slot["name"] for slot in field.cluster.primary().get("slots")["slots"]]
        if SLOT in kept and not any(found):
            field.cluster.primary().post(f"slots/{SLOT}/drop", {"force": True})
        return SLOT not in kept and not any(found)

    field.owe(lambda: field.wait_until(dropped, HEAL_LIMIT_S, "the subscriber's slot is dropped"))


@scenario("old data directory returns", STANDBY)
def old_directory_returns(field: Field, node: Node, pick: float) -> Iterator[None]:
    """Start a standby's directory from before a reinit. It streams without a slot, or competes for the member's."""
    primary, old_name, competes = field.cluster.primary(), _standby_name(node), Random(pick).random() < 0.5
    with scratch_directory(field, "old-host") as directory, session(primary) as keeper:
        # The temporary slot keeps the WAL that the old directory needs after the reinit.
        keeper.execute("SELECT pg_create_physical_replication_slot('chaos_keep', true, true)")
        data_dir, log = directory / "data", directory / "log"
        with frozen(*node.everything()):
            copy(node.data_dir, data_dir)
        (data_dir / "postmaster.pid").unlink()
        field.wait_whole(HEAL_LIMIT_S)
        done = primary.command("reinit", node.name, "--yes", limit_s=REINIT_LIMIT_S)
        assert done.returncode == Code.DONE, done
        field.wait_whole(HEAL_LIMIT_S)
        assert _standby_name(node) != old_name, f"{node.name} kept the name {old_name} through a reinit"

        options = f"-k {directory} -c listen_addresses= -c ssl=off -c shared_buffers=16MB"
        options += "" if competes else " -c primary_slot_name="
        assert pg_ctl(field, CLIENT, data_dir, "-o", options, "start", log=log) == 0, log.read_text()
        if competes:
            _lose_slot(field, primary, node)
        else:
            _expect_uncounted(field, primary, f"application_name = '{old_name}'")
        listed = sql(primary, "SHOW synchronous_standby_names")[0][0]
        assert old_name not in listed, f"the old directory {old_name} can confirm commits: {listed}"
        yield


def _lose_slot(field: Field, primary: Node, member: Node) -> None:
    """Let the old directory take the member's slot, and wait until the member has it back."""
    assert member.postmaster is not None
    with frozen(member.postmaster):  # no new WAL receiver starts
        send(member.walreceiver(), signal.SIGTERM)
        await_finding(field.cluster, primary, "replication.foreign")
    streams = "SELECT 1 FROM pg_stat_wal_receiver WHERE status = 'streaming'"
    field.wait_until(lambda: sql(member, streams), HEAL_LIMIT_S, f"{member.name} has its slot back")


@contextmanager
def _receiver(field: Field, name: str, *, logical: bool = False) -> Iterator[Node]:
    """Run pg_receivewal or pg_recvlogical under this application_name, and yield the primary that it connects to."""
    primary = field.cluster.primary()
    sql(primary, CREATE_ROLE)
    source = f"host={primary.place.host} port={primary.place.postgres_port} user={FOREIGN_ROLE}"
    with scratch_directory(field, "receiver") as directory:
        command = ("pg_receivewal", "--synchronous", "-D", directory)
        if logical:
            source += " dbname=postgres"
            command = ("pg_recvlogical", "--start", "-S", SLOT, "-F", "1", "-s", "1", "-f", directory / "changes")
        arguments = ("--no-password", "-d", f"{source} application_name='{name}'")
        with start_tool(field, CLIENT, *command, *arguments, log=field.cluster.directory / "foreign.log") as tool:
            try:
                yield primary
            finally:
                tool.kill()


def _expect_uncounted(field: Field, primary: Node, condition: str) -> None:
    query = (
        f"SELECT application_name, sync_priority FROM pg_stat_replication WHERE flush_lsn IS NOT NULL AND {condition}"
    )
    senders = field.wait_until(lambda: sql(primary, query), EFFECT_LIMIT_S, f"a client with {condition} streams")
    assert not any(priority for _, priority in senders), f"a foreign walsender confirms commits: {senders}"


def _standby_name(node: Node) -> str:
    return sql(node, "SHOW primary_conninfo")[0][0].partition("application_name=")[2].split()[0].strip("'")
