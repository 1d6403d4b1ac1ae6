"""`appliance raft show` and `recover`: quorum recovery on a stopped node after the majority is permanently lost."""

import json
import socket
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from appliance.cli.client.api import Document
from appliance.cli.client.target import host_config
from appliance.cli.handlers.audit import record_local
from appliance.cli.handlers.check_table import check_lines
from appliance.cli.handlers.operation import confirm, expect_terminal
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say
from appliance.cluster.addresses import split_address
from appliance.cluster.json_values import from_json, to_json
from appliance.cluster.lsn import format_lsn
from appliance.cluster.values import NodeRole
from appliance.config.instances import instance_of
from appliance.config.model import NodeConfig
from appliance.frozen import frozen
from appliance.ha.model.checks import Check
from appliance.node.membership.quorum_recovery import (
    FORMAT,
    Data,
    NodeRunsError,
    RecoveryError,
    SurvivorCopy,
    data_of,
    go_on_alone,
    kept_data,
    look,
    recovery_checks,
)
from appliance.node.membership.recovery_archive import search_for_recovery

ANSWER_LIMIT_S = 1.0
_STARTS_ALONE = (
    "unless synchronous_mode_strict is true, the new primary accepts commits alone until the first standby streams"
)


@frozen
class RecoverOptions:
    yes: bool
    dry_run: bool
    output: Format
    allow_data_loss: bool = False
    """Proceed although the surviving journals cannot prove that every acknowledged commit is present."""


def show(directory: str, output: Format) -> None:
    """Summarize this host's Raft journal. Change nothing."""
    config = None if directory else _own_config()
    copy = _inspect(config.raft.dir if config is not None else Path(directory), config)
    data = "not inspected with --dir, so recovery would not keep it" if config is None else _data_summary(copy)
    emit(
        to_json(copy),
        _table([copy]),
        output,
        text=[*_table([copy]).lines(), *_member_lines(copy), f"data directory: {data}"],
    )


def recover(others: Sequence[str], dead: Sequence[str], left: str, manner: RecoverOptions) -> None:
    """Make this host the only Raft voter. If refused, fail with exit code 4 and show all checks.

    `left` is the member whose data survives without its journal (--keep-data), or empty.
    """
    if not (manner.yes or manner.dry_run):
        expect_terminal("recovery")
    config = _own_config()
    copies = [_given(Path(path)) for path in others]
    own = _inspect(config.raft.dir, config)
    if (own.log.cluster, own.name) != (config.cluster, config.name):
        message = f"{config.raft.dir} holds the journal of {own.name} of cluster {own.log.cluster}"
        message = f"{message}, but node.yml is for {config.name} of {config.cluster}"
        raise CommandError(Code.REFUSED, f"{message}; pass the matching node.yml with --config")
    gone = frozenset(dead)
    archive, archive_checks = search_for_recovery(config, keeps_data=own.name in kept_data(own, copies, left))
    checks = recovery_checks(
        own,
        copies,
        gone,
        _answering(own, gone),
        left,
        loss_accepted=manner.allow_data_loss,
        archive_end=archive.position if archive is not None else None,
    )
    checks += archive_checks
    checks += (Check("sync.starts_alone", "", True, _STARTS_ALONE),)
    document = {"copies": to_json([own, *copies]), "checks": to_json(checks)}
    plan = [*_table([own, *copies]).lines(), "", *check_lines(document["checks"])]
    if manner.dry_run:
        emit(document, _table([own, *copies]), manner.output, text=plan)
    if not all(check.ok for check in checks):
        raise _refused(checks, plan)
    if manner.dry_run:
        return
    say(sys.stderr, *plan)
    if not manner.yes:
        confirm("recovery", _question(own, gone))
    _carry_out(config, own, kept_data(own, copies, left), document, manner.output)


def _carry_out(
    config: NodeConfig, own: SurvivorCopy, data: Mapping[str, str], document: Document, output: Format
) -> None:
    try:
        kept = go_on_alone(config.raft.dir, own, data, config.raft_address)
    except NodeRunsError as error:
        raise CommandError(Code.REFUSED, f"recovery refused: {error}") from None
    except RecoveryError as error:
        raise CommandError(Code.FAILED, str(error)) from None
    record_local(config.name, config.state_dir, "raft recover", {"data": ", ".join(sorted(data))})
    after = _inspect(config.raft.dir, config)
    rest = sorted(member.name for member in after.log.members.all if member.name != own.name)
    done = {**document, "incarnation": after.log.incarnation, "kept": str(kept), "others": rest, "data": dict(data)}
    emit(done, _table([after]), output, text="\n".join(_what_next(config, after, kept, rest)).split("\n"))


def _what_next(config: NodeConfig, after: SurvivorCopy, kept: Path, rest: Sequence[str]) -> list[str]:
    whole = [name for name in rest if name in after.recovery.kept]
    lost = [name for name in rest if name not in whole]
    raft, data = config.raft.dir, config.postgresql.data_dir
    unit = instance_of(host_config()).unit
    steps = [f"start the node on this host with `systemctl start {unit}`, then check `appliance status`"]
    if after.recovery.kept and after.name not in after.recovery.kept and config.role is not NodeRole.WITNESS:
        steps[0] = f"move {data} aside, because the cluster will not use it. Then {steps[0]}"
    if whole:
        steps.append(
            f"on {', '.join(whole)}, before starting the node: remove {raft} and nothing else\n"
            "     (check the path in that host's node.yml). The data is kept, and the node votes again\n"
            "     once it has caught up"
        )
    if lost:
        steps.append(
            f"on {', '.join(lost)} (repaired or replaced), before starting the node: remove {raft}\n"
            f"     and {data} (check the paths in that host's node.yml).\n"
            "     The node takes a base backup and votes again once it has caught up. An old data directory\n"
            "     is rejected, and `appliance status` reports it"
        )
    if rest:
        steps.append("never let a majority of the hosts run with their old journals; this cluster rejects such hosts")
    return [
        f"✓ {after.name} is now the only voter, in Raft generation {after.log.incarnation}; the old journal is {kept}",
        "next:",
        *(f"  {number}. {step}" for number, step in enumerate(steps, 1)),
    ]


def _question(own: SurvivorCopy, dead: frozenset[str]) -> str:
    gone = f" Confirm that these members are permanently lost and cannot start again: {', '.join(sorted(dead))}."
    return (
        "Acknowledged commits that are neither in a kept data directory nor archived will be lost."
        f"{gone if dead else ''} Recover the cluster with {own.name} as the only voter?"
    )


def _refused(checks: Sequence[Check], plan: Sequence[str]) -> CommandError:
    failed = next(check for check in checks if not check.ok)
    what = f"{failed.candidate}: {failed.detail}" if failed.candidate else failed.detail
    return CommandError(Code.REFUSED, f"recovery refused: {what} ({failed.code})", plan)


def _own_config() -> NodeConfig:
    from appliance.cli.client.node_file import load

    path = host_config()
    if path.is_dir():
        raise CommandError(Code.USAGE, f"{path} is a directory; pass this host's node.yml with --config")
    return load(path)


def _inspect(directory: Path, config: NodeConfig | None) -> SurvivorCopy:
    """Read the journal and inspect the data directory. Without node.yml, the data directory is unknown."""
    witness = config is None or config.role is NodeRole.WITNESS
    try:
        return look(directory, Data() if witness or config is None else data_of(config.postgresql.data_dir))
    except NodeRunsError as error:
        hint = "use `appliance raft status` for a running node"
        raise CommandError(Code.REFUSED, f"{error}; {hint} (node.runs)") from None
    except RecoveryError as error:
        raise CommandError(Code.FAILED, str(error)) from None


def _given(path: Path) -> SurvivorCopy:
    """Read another survivor's `raft show -o json` output."""
    try:
        copy: SurvivorCopy = from_json(SurvivorCopy, json.loads(path.read_text()))
    except (ValueError, RecursionError) as error:
        wanted = "pass the output of `appliance raft show -o json` from another host"
        raise CommandError(Code.USAGE, f"--with: {path}: {error}; {wanted}") from None
    if copy.format != FORMAT:
        problem = f"the file has format {copy.format}, but this version uses format {FORMAT}"
        raise CommandError(Code.USAGE, f"--with: {path}: {problem}; use the same version on all hosts")
    return copy


def _answering(own: SurvivorCopy, dead: frozenset[str]) -> frozenset[str]:
    return frozenset(member.name for member in own.log.members.all if member.name in dead and _answers(member.address))


def _answers(address: str) -> bool:
    try:
        socket.create_connection(split_address(address), timeout=ANSWER_LIMIT_S).close()
    except OSError:
        return False
    return True


def _table(copies: Sequence[SurvivorCopy]) -> Table:
    """Compare the journals, one per row. The first is this host's."""
    log = ["MEMBER", "GENERATION", "TERM", "LAST TERM", "LAST INDEX", "COMMITTED"]
    return Table(
        [*log, "EPOCH", "PRIMARY", "POSITION", "AS OF"],
        [_row(copy) for copy in copies],
        whole=True,
    )


def _row(copy: SurvivorCopy) -> list[str]:
    log, at = copy.log, copy.position
    numbers = [log.incarnation, log.term, log.last_term, log.last_index, log.commit_index, copy.epoch]
    position = f"{at.timeline}:{format_lsn(at.lsn)}" if at is not None else "-"
    return [copy.name, *map(str, numbers), copy.primary or "-", position, copy.position_at or "-"]


def _member_lines(copy: SurvivorCopy) -> list[str]:
    members = [f"{member.name} ({member.role}, {member.address})" for member in copy.log.members.all]
    return [
        f"cluster {copy.log.cluster}, cluster ID {copy.log.cluster_id or 'none yet'}, peer ID {copy.log.replica_id}",
        f"members: {', '.join(members) or 'none yet'}",
    ]


def _data_summary(copy: SurvivorCopy) -> str:
    if not copy.data.id:
        return "missing or incomplete"
    return f"{copy.data.id}, recovery {copy.data.recovery}, timeline {copy.data_timeline}"
