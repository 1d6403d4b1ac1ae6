"""Perform a member's actions in an adoption."""

import os
import signal
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager

from psycopg.conninfo import make_conninfo
from psycopg.errors import ProgrammingError

from appliance.cluster.names import slot_name
from appliance.features.adopt.server import command_line
from appliance.frozen import replace
from appliance.ha.model.adoption_actions import (
    ConvertFiles,
    PrepareServer,
    RemoveOriginals,
    StartAsBefore,
    StartWithOldUpstream,
    StopServer,
    StreamWithoutSlot,
)
from appliance.node.agent.action_context import ActionContext, Handlers
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.local_state import new_incarnation
from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.foreign_server import standby_name
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.config.include import REPLICATION_FILE
from appliance.postgres.config.originals import OPTIONS, Originals, Upstream
from appliance.postgres.config.settings import server_environment
from appliance.postgres.datadir.control import read_control
from appliance.postgres.datadir.directory import postmaster_pid, remove_stale_lock
from appliance.postgres.datadir.incarnation import write_incarnation
from appliance.postgres.util.errors import PostgresError, SettingsError
from appliance.postgres.util.files import read_text, write_if_changed

_CONNECT_LIMIT_S = 1.5
_STREAMING = (
    "SELECT current_setting('primary_conninfo'), current_setting('primary_slot_name'), current_setting('cluster_name')"
)


def _originals(context: ActionContext) -> Originals:
    return Originals(context.local.config.state_dir, context.local.data_dir)


def _prepare(_action: PrepareServer, context: ActionContext) -> bool:
    local, adoption, originals = context.local, context.state.adoption, _originals(context)
    assert adoption is not None
    primary = adoption.primary == local.config.name
    if not primary and not context.fetch_passwords(adoption.primary):
        return False
    originals.copy_files()
    if primary:
        credentials = local.passwords.credentials or Credentials.generate()
        local.passwords.keep(credentials)
        local.monitor.mend_roles(credentials)
        for name in adoption.standbys:
            local.monitor.create_slot(slot_name(name))
    write_incarnation(local.data_dir, new_incarnation(context.state.recovery.number))
    originals.complete(Upstream() if primary else _upstream(context))
    return True


def _upstream(context: ActionContext) -> Upstream:
    """Fix the application name in the connection string, because `cluster_name` is about to change."""
    conninfo, slot, cluster_name = (value or "" for value in context.local.monitor.execute(_STREAMING)[0])
    name = standby_name(conninfo, cluster_name)
    try:
        trial = make_conninfo(conninfo, replication="true", dbname="replication", application_name="appliance")
        with closing(SqlConnection.connect(trial, time.monotonic() + _CONNECT_LIMIT_S, plain=True)):
            return Upstream(make_conninfo(conninfo, application_name=name), slot, name, reconnects=True)
    except (PostgresError, ProgrammingError):  # for example, its password file is in the old unit's private /tmp
        return Upstream(conninfo, slot, name)


def _stop(action: StopServer, context: ActionContext) -> bool:
    if (pid := postmaster_pid(context.local.data_dir)) is None:
        return False
    os.kill(pid, signal.SIGQUIT if action.immediate else signal.SIGINT)
    context.pending_actions.stop_s = context.pending_actions.stop_s or boottime_s()
    return True


@contextmanager
def _starting(context: ActionContext) -> Iterator[None]:
    """Record a start that fails before there is a postmaster, so that it is shown and backed off."""
    try:
        yield
    except (OSError, PostgresError, SettingsError) as error:
        context.pending_actions.start_refused = str(error)
        raise


def _start_as_before(_action: StartAsBefore, context: ActionContext) -> bool:
    local = context.local
    with _starting(context):
        if not (options := _originals(context).save_options()):
            raise PostgresError(f"{local.data_dir / OPTIONS} is missing or damaged; start the server with pg_ctl")
        argv = command_line(options, local.data_dir)
        remove_stale_lock(local.data_dir, local.config.postgresql.socket)
        local.server.mark_log()
    place = {"data_dir": local.data_dir, "log_file": local.log_file}
    context.guard.start_postgres(argv, env=server_environment(), deadline=None, **place)
    return True


def _convert(_action: ConvertFiles, context: ActionContext) -> bool:
    assert context.state.adoption is not None
    _originals(context).convert(context.state.adoption.timeline)
    return True


def _start_with_old_upstream(_action: StartWithOldUpstream, context: ActionContext) -> bool:
    local, old = context.local, _originals(context).upstream() or Upstream()
    with _starting(context):
        settings = local.desired.settings(context.state, context.policy, "")
        settings = replace(settings, primary_conninfo=old.conninfo, primary_slot_name=old.slot, admits=True)
        local.server.start(settings, None, read_control(local.binaries, local.data_dir))
    return True


def _stream_without_slot(_action: StreamWithoutSlot, context: ActionContext) -> bool:
    file, ours = context.local.data_dir / REPLICATION_FILE, f"'{slot_name(context.local.config.name)}'"
    lines = (read_text(file) or "").splitlines(keepends=True)
    kept = [line for line in lines if line.strip() != f"primary_slot_name = {ours}"]
    if kept == lines:
        return False
    write_if_changed(file, "".join(kept))
    context.guard.reload()
    return True


def _remove(_action: RemoveOriginals, context: ActionContext) -> bool:
    _originals(context).remove()
    return True


HANDLERS: Handlers = {
    PrepareServer: _prepare,
    StopServer: _stop,
    StartAsBefore: _start_as_before,
    ConvertFiles: _convert,
    StartWithOldUpstream: _start_with_old_upstream,
    StreamWithoutSlot: _stream_without_slot,
    RemoveOriginals: _remove,
}
