"""Routine operations that run while random faults strike. Any of them may be refused, fail or stay unfinished.

Each is undone after the round, once its command has ended, so that a late command cannot follow its own undo.
"""

import subprocess
from collections.abc import Callable, Iterator
from random import Random

from appliance.cli.term.exits import Code
from tests.chaos.faults import LONG, Fault
from tests.chaos.field import COMMAND_LIMIT_S, ERRAND_LIMIT_S, Field
from tests.chaos.schedule import TARGETS, FaultKind
from tests.harness.node import Document, Node

ROUTINES: dict[FaultKind, Fault] = {}

TAGS = ("nofailover=true", "nosync=true", "noloadbalance=true", "clonefrom=true", "failover_priority=5")
SETTINGS = ("postgresql.parameters.work_mem=8MB", "postgresql.parameters.hot_standby_feedback=on")


def routine(
    name: str, hold_s: tuple[float, float] = (0.0, 0.0), targets: tuple[str, ...] = TARGETS
) -> Callable[[Fault], Fault]:
    return lambda function: ROUTINES.setdefault(FaultKind(name, hold_s, targets), function)


@routine("pause and resume", LONG)
def pause_and_resume(field: Field, node: Node, pick: float) -> Iterator[None]:
    command = field.command(node, "pause", "--yes")
    yield
    _afterwards(field, command, lambda: resume(field))


@routine("maintenance", LONG, ("primary", "standby"))
def maintenance(field: Field, node: Node, pick: float) -> Iterator[None]:
    command = field.command(node, "maintenance", "on", node.name, "--yes", "--timeout", "20s")
    yield

    def in_maintenance(view: Document) -> bool:
        return any(member["maintenance"] for member in view["members"])

    _afterwards(field, command, lambda: _end(field, in_maintenance, "maintenance", "off", node.name))


@routine("reinit", targets=("standby",))
def reinit(field: Field, node: Node, pick: float) -> Iterator[None]:
    command = field.command(node, "reinit", node.name, "--yes", "--timeout", "40s")
    yield
    _afterwards(field, command)


@routine("tag changed", LONG, ("primary", "standby", "standby"))
def tag_changed(field: Field, node: Node, pick: float) -> Iterator[None]:
    tag = Random(pick).choice(TAGS)
    command = field.command(node, "members", "tag", node.name, tag, "--yes")
    yield
    removal = f"{tag.partition('=')[0]}=null"
    _afterwards(field, command, lambda: field.insist("members", "tag", node.name, removal, "--yes"))


@routine("rolling restart")
def rolling_restart(field: Field, node: Node, pick: float) -> Iterator[None]:
    command = field.command(node, "restart", "--all", "--rolling", "--yes", "--timeout", "40s")
    yield
    _afterwards(field, command)


@routine("configuration rolled back", LONG)
def configuration_rolled_back(field: Field, node: Node, pick: float) -> Iterator[None]:
    setting, version = Random(pick).choice(SETTINGS), field.config_version
    command = field.command(node, "config", "set", setting, "--yes")
    yield

    def roll_back() -> None:
        field.insist("config", "rollback", str(version), "--yes")
        field.insist("config", "get", setting.partition("=")[0], codes=(Code.FAILED,))  # it is not set

    _afterwards(field, command, roll_back)


def resume(field: Field) -> None:
    _end(field, lambda view: view["pause"] is not None, "resume")


def _end(field: Field, lasts: Callable[[Document], bool], *words: str) -> None:
    """Repeat a command until every node has a quorum and no longer shows the condition."""

    def ended() -> bool:
        views = {node: node.view() for node in field.cluster}
        showing = next((node for node, view in views.items() if view["quorum"] and lasts(view)), None)
        if showing is not None:
            done = showing.command(*words, "--yes", limit_s=COMMAND_LIMIT_S)
            assert done.returncode == Code.DONE, done
        return showing is None and all(view["quorum"] for view in views.values())

    field.wait_until(ended, ERRAND_LIMIT_S, f"appliance {' '.join(words)}")


def _afterwards(field: Field, command: subprocess.Popen[str], undo: Callable[[], object] | None = None) -> None:
    field.owe(lambda: field.wait_until(lambda: command.poll() is not None, COMMAND_LIMIT_S, f"{command.args} ends"))
    if undo is not None:
        field.owe(undo)
