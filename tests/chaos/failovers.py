"""Scenarios that always replace a running primary, which is when its clients could read stale rows."""

from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

from tests.chaos.faults import Fault, host_stopped, parted, unplugged
from tests.chaos.field import Field
from tests.chaos.scenarios import EFFECT_LIMIT_S, scenario
from tests.harness.node import Node

PRIMARY = ("primary",)
NAMES = ("primary partitioned", "primary frozen", "manual failover")


@scenario("primary partitioned", PRIMARY, latent=False)
def primary_partitioned(field: Field, node: Node, pick: float) -> Iterator[None]:
    """Partition it from the other members, and in half of the cases from the clients' host too."""
    yield from _until_replaced(parted if pick < 0.5 else unplugged, field, node, pick)


@scenario("primary frozen", PRIMARY, latent=False, asynchronous=False)
def primary_frozen(field: Field, node: Node, pick: float) -> Iterator[None]:
    yield from _until_replaced(host_stopped, field, node, pick)


@scenario("manual failover", PRIMARY, latent=False, asynchronous=False)
def manual_failover(field: Field, node: Node, pick: float) -> Iterator[None]:
    field.insist("failover", "--to", Random(pick).choice(field.cluster.standbys()).name, "--yes")
    _await_successor(field, node)
    yield


def _until_replaced(fault: Fault, field: Field, node: Node, pick: float) -> Iterator[None]:
    with contextmanager(fault)(field, node, pick):
        _await_successor(field, node)
        yield


def _await_successor(field: Field, old: Node) -> None:
    others = [node for node in field.cluster.data() if node is not old]
    field.wait_until(lambda: any(node.writable() for node in others), EFFECT_LIMIT_S, f"{old.name} is replaced")
