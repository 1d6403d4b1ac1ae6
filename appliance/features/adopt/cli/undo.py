"""`appliance adopt undo`: return this host's server to its old manager. Every step can be repeated after a kill."""

import signal
import sys
import time
from contextlib import suppress
from pathlib import Path

from appliance.cli.client.api import Client, Document, connect
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say
from appliance.cluster.addresses import join_address
from appliance.cluster.json_values import from_json, to_json
from appliance.config.model import NodeConfig
from appliance.features.adopt.cli import node_file, slots
from appliance.features.adopt.cli.release import node_pid
from appliance.features.adopt.cli.steps import ask_first, passed, post
from appliance.features.adopt.managers import host
from appliance.features.adopt.managers.host import Record
from appliance.features.adopt.managers.plain import Plain, Return
from appliance.postgres.config.credentials import REPLICATION_ROLE, REWIND_ROLE
from appliance.postgres.config.include import INCLUDE_FILE
from appliance.postgres.config.originals import Originals
from appliance.postgres.datadir.directory import postmaster_pid
from appliance.postgres.datadir.swap import has_attempt, new_copy
from appliance.postgres.util.binaries import find

_WHAT = "adopt undo"
_STATE = ("adoption", "guard", "last_start.json", "notes.json")
"""With the Raft directory, what would keep a later adoption from starting."""
_BY_HAND = 'return it by hand, as "A host that missed the undo" in docs/how-to/migrate-from-patroni.md describes'
_MEANWHILE = {
    "patroni": "Unless Patroni is in strict mode, commits are asynchronous until a standby has been returned.",
    "": "Standbys do not stream, and synchronous commits wait, until each has been returned.",
}


def undo(*, yes: bool, dry_run: bool) -> None:
    path, config = node_file.own(_WHAT)
    manager, record, client = node_file.manager_of(config), Record.beside(path), connect()
    view = None if record.undo else client.cluster()
    if view is not None:
        _check(client, view, config)
    if dry_run:
        say(sys.stdout, "all checks passed; nothing was changed")
        return
    source = config.adopt.source if config.adopt is not None else ""
    note = _MEANWHILE.get(source, _MEANWHILE[""]) if view is not None and view["primary"] == config.name else ""
    ask_first(
        _WHAT, f"Stop the node on {config.name}, and return its server to the old manager? {note}".strip(), yes=yes
    )
    if note and yes:
        say(sys.stderr, f"  {note}")
    if view is not None and view["adoption"] is not None:
        record.undo = to_json(_hand_back(client, view, config))
        record.store()
    _stop_node(config, config.postgresql.data_dir if manager is None else None)
    if has_attempt(config.postgresql.data_dir):
        copy = new_copy(config.postgresql.data_dir)
        say(sys.stderr, f"  warning: {copy} is left from a base backup; remove it once this standby streams again")
    with node_file.refusing():
        _return(config, manager, record)
        slot_failure = _restore_slots(manager, record)
    _set_aside(path, config, record)
    say(sys.stdout, f"✓ {config.name} has left the appliance; its node.yml is now {path.name}.undone")
    if record.undo.get("primary") == config.name:
        roles = f"{REPLICATION_ROLE}, {REWIND_ROLE}"
        say(
            sys.stdout,
            "Next: `appliance adopt undo` on each other host.",
            f"Then drop the roles {roles}, if they exist.",
        )
    if record.undo.get("left_out"):
        _advise_on_left_out(config, from_json(Return, record.undo))
    if slot_failure:  # reported last, because a slot must not keep a host from leaving
        message = f"{_WHAT}: {config.name} has left, but its server's replication slots could not be restored"
        raise CommandError(Code.FAILED, message, slot_failure)


def _check(client: Client, view: Document, config: NodeConfig) -> None:
    adoption = view["adoption"]
    if adoption is None and view["system_identifier"]:
        raise CommandError(Code.REFUSED, f"{_WHAT} refused: no adoption is in progress (adopt.not_begun)")
    if adoption is None or adoption["phase"] == "undone":
        return
    if (primary := view["primary"]) in adoption["left_out"]:
        reason = f"the primary {primary} was left out of the adoption, and lacks its old configuration"
        hint = f"  switch over to {adoption['primary']} first"
        raise CommandError(Code.REFUSED, f"{_WHAT} refused: {reason} (adopt.primary)", (hint,))
    try:
        passed(_WHAT, post(client, "undo", config.name, dry_run=True))
    except CommandError as error:
        if error.code is Code.UNREACHABLE:
            error.lines += (f"  if the other hosts have left while this one was down, {_BY_HAND}",)
        raise
    for member in view["members"]:
        if not member["raft"]["connected"]:
            _warn_of_unreachable(member["name"], adoption)


def _warn_of_unreachable(name: str, adoption: Document) -> None:
    """Only warn, because a host that is permanently lost must not block the way back."""
    say(
        sys.stderr,
        f"  warning: {name} is unreachable, and cannot run `adopt undo` once the other hosts have left",
        f"  start its node first, or else {_BY_HAND}",
    )
    if adoption["source"] == "patroni" and name in adoption["stages"]:
        say(sys.stderr, "  without that host, Patroni stays paused and does not fail over until you resume it")


def _hand_back(client: Client, view: Document, config: NodeConfig) -> Return:
    """Record the undo, and wait until this node has let go of its server."""
    if view["adoption"]["phase"] != "undone":
        passed(_WHAT, post(client, "undo", config.name))

    def let_go() -> Document | None:
        seen = client.cluster()
        undone = seen["adoption"]["phase"] == "undone"
        only_watches = config.name in seen["adoption"]["left_out"] and seen["rule"] == "watch_server"
        is_idle = seen["rule"] == "hand_back" or only_watches or not seen["system_identifier"]
        return seen if undone and is_idle else None

    view = host.wait_for(let_go, "the node to stop managing its server", 30)
    adoption = view["adoption"]
    own_slots = slots.appliance_slots(member["name"] for member in view["members"])
    if config.name in adoption["stages"] and view["system_identifier"] and host.has_data(config.postgresql.data_dir):
        slots.wait_until_dropped(config.postgresql.data_dir, own_slots)
    primary = next(member for member in view["members"] if member["name"] == adoption["primary"])
    return Return(
        member=config.name,
        primary=primary["name"],
        primary_address=join_address(primary["host"], primary["port"]),
        members=tuple(sorted(adoption["stages"].keys() - set(adoption["left_out"]))),
        slot=adoption["old_slots"].get(config.name, ""),
        restarted=bool(view["system_identifier"]),
        failed_over=view["timeline"] > adoption["timeline"],
        appliance_slots=tuple(sorted(own_slots)),
        old_slots=tuple(sorted(adoption["old_slots"].values())),
        left_out=config.name in adoption["left_out"],
    )


def _stop_node(config: NodeConfig, cloned: Path | None) -> None:
    """The node leaves an adopted server running. It stops one that it has cloned."""
    if (pid := node_pid(config)) is None:
        return
    if unit := host.unit_of(pid):
        host.run(["systemctl", "disable", "--now", unit], server=cloned)
    host.end_process(pid, signal.SIGINT, "the node", cloned)


def _return(config: NodeConfig, manager: Plain | None, record: Record) -> None:
    if manager is None:
        return
    if record.undo:
        binaries = find(config.postgresql.bin_dir, manager.data_dir)
        data_dir, how = manager.data_dir, from_json(Return, record.undo)
        # The node may have begun a shutdown. That server would count as running, and nothing would start it again.
        if (pid := _stopping_postmaster(data_dir)) is not None:
            say(sys.stderr, "  waiting for the shutdown of PostgreSQL")
            host.end_process(pid, signal.SIGINT, "PostgreSQL", data_dir)  # a smart shutdown might never end
        if how.left_out and not host.has_data(data_dir):
            record.reverse()
        elif how.left_out and not manager.accepts_clone and _is_clone(data_dir):
            manager.stop_if_guarded(binaries)
            record.reverse()
        else:
            manager.take_back(record, Originals(config.state_dir, data_dir), binaries, how)
    elif record.paused:  # `release` was interrupted before the adoption began
        manager.resume()


def _is_clone(data_dir: Path) -> bool:
    """A left-out standby gets the appliance's files only by `reinit`, which leaves no configuration to restore."""
    return host.contains(data_dir, INCLUDE_FILE)


def _advise_on_left_out(config: NodeConfig, how: Return) -> None:
    data_dir = config.postgresql.data_dir
    if not host.has_data(data_dir):
        found = f"{data_dir} has no database, so nothing was started"
        advice = "create the standby again with the old manager"
    elif _is_clone(data_dir):
        found = "its server has the appliance's configuration, and is stopped"
        advice = "move its data directory aside before anything starts it, and create the standby again"
    else:
        found = "its server may not stream"
        advice = "check that, and if necessary create the standby again"
    say(sys.stderr, f"  warning: {config.name} was left out of the adoption; {found}", f"  {advice}")
    if how.slot:
        say(sys.stderr, f"  its slot {how.slot} keeps WAL while it does not stream; drop that if it does not return")


def _restore_slots(manager: Plain | None, record: Record) -> list[str]:
    """Return the lines that explain a failure."""
    if manager is None or not record.undo:
        return []
    how = from_json(Return, record.undo)
    if how.member not in how.members:
        return []
    names = set(how.appliance_slots)
    has_new_roles = how.failed_over and manager.accepts_new_roles
    failure = slots.restore(manager.data_dir, names, set(how.old_slots), record.slots, same_roles=not has_new_roles)
    failure = failure or slots.check_upstream(manager.data_dir, names)
    # Only a warning, because an exit code would keep the playbook from returning the other standbys.
    if not failure and how.slot and (lines := slots.check_upstream(manager.data_dir, {how.slot})):
        say(sys.stderr, f"  warning: {lines[0].lstrip()}", *lines[1:])
    return failure


def _stopping_postmaster(data_dir: Path) -> int | None:
    with suppress(FileNotFoundError), host.as_owner(data_dir):
        words = (data_dir / "postmaster.pid").read_bytes().split()
        return postmaster_pid(data_dir) if words[-1:] == [b"stopping"] else None
    return None


def _set_aside(path: Path, config: NodeConfig, record: Record) -> None:
    aside = config.state_dir / f"undone-{time.strftime('%Y%m%dT%H%M%S')}"
    with host.as_owner(config.state_dir):
        aside.mkdir(mode=0o700, exist_ok=True)
        for old in (*(config.state_dir / name for name in _STATE), config.raft.dir):
            if old.exists():
                old.rename(
                    aside / old.name if old.parent == config.state_dir else old.with_name(f"{old.name}.{aside.name}")
                )
    path.replace(path.with_name(f"{path.name}.undone"))
    Path(record.path).unlink(missing_ok=True)
