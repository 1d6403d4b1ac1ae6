"""Shell completion. Typer completes commands and options; members, settings and users come from the cluster."""

import re
import sys
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say

VARIABLE = "_APPLIANCE_COMPLETE"
SHELLS = ("bash", "zsh", "fish")
_PLAIN_WORD = re.compile(r"[\w.=-]+")
"""The shell inserts a completion without quoting it."""
_COMMON_PARAMETERS = (
    *("shared_buffers", "work_mem", "maintenance_work_mem", "effective_cache_size", "max_connections"),
    *("max_wal_size", "checkpoint_timeout", "random_page_cost", "max_worker_processes", "max_parallel_workers"),
    *("statement_timeout", "lock_timeout", "idle_in_transaction_session_timeout", "shared_preload_libraries"),
    *("log_min_duration_statement", "log_statement", "log_lock_waits", "autovacuum_max_workers", "timezone"),
)


def script(shell: str) -> None:
    from typer.completion import get_completion_script  # type: ignore[attr-defined]  # its module exports nothing

    if shell not in SHELLS:
        raise CommandError(Code.USAGE, f"{shell!r} is not one of {', '.join(SHELLS)}")
    say(sys.stdout, get_completion_script(prog_name="appliance", complete_var=VARIABLE, shell=shell))


def names_member(parameter: Any) -> bool:
    return parameter.metavar in {"MEMBER", "[MEMBER]..."} or "--member" in parameter.opts


def attach(command: str, parameter: Any) -> None:
    """Complete a parameter by what its help calls it, so that a new command needs no code for this."""
    if names_member(parameter):
        parameter.shell_complete = partial(_complete, _members)
    elif "--user" in parameter.opts or (command, parameter.name) == ("passwords rotate", "names"):
        parameter.shell_complete = partial(_complete, _users)
    elif (command, parameter.name) == ("config get", "key"):
        parameter.shell_complete = partial(_complete, _settings)
    elif (command, parameter.name) in {("config set", "settings"), ("edit-config", "settings")}:
        parameter.shell_complete = partial(_complete, lambda read: [f"{key}=" for key in _settings(read)])


_Read = Callable[[str], Mapping[str, Any]]


def _complete(candidates: Callable[[_Read], list[str]], context: Any, incomplete: str) -> list[Any]:
    from typer._click.shell_completion import CompletionItem  # Typer has no public name for it

    from appliance.cli.client.api import quick_read

    # Finding another Citus group takes too long, and the names of this group would be wrong.
    other_group = context.find_root().params.get("_group")
    found = candidates((lambda _path: {}) if other_group else quick_read)
    return [CompletionItem(each) for each in found if each.startswith(incomplete) and _PLAIN_WORD.fullmatch(each)]


def _members(read: _Read) -> list[str]:
    return [member["name"] for member in read("/api/v1/members").get("members", ())]


def _users(read: _Read) -> list[str]:
    return sorted(read("/api/v1/config").get("document", {}).get("roles") or ())


def _settings(read: _Read) -> list[str]:
    from appliance.cluster.config import KNOWN_KEYS

    common = (f"postgresql.parameters.{name}" for name in _COMMON_PARAMETERS)
    return sorted({*KNOWN_KEYS, *common, *_keys(read("/api/v1/config").get("document", {}))})


def _keys(section: Mapping[str, Any]) -> Iterator[str]:
    for name, value in section.items():
        if not isinstance(value, Mapping):
            yield name
        elif "." not in name:  # such a name needs quotes
            yield from (f"{name}.{key}" for key in _keys(value))
