"""The top-level commands by help group. A command is imported and built only when it is run or listed."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from importlib import import_module
from typing import Any

import typer
from typer.core import TyperCommand, TyperGroup
from typer.main import get_group

from appliance.cli import completion, tasks
from appliance.cli.options import hoisted
from appliance.cli.term.exits import Code, CommandError
from appliance.features.declaration import Feature, Reference
from appliance.features.registry import FEATURES
from appliance.frozen import frozen


def _functions(module: str, *names: str) -> dict[str, Reference]:
    return {name: f"{module}:{name.replace('-', '_')}" for name in names}


def _groups(*names: str) -> dict[str, Reference]:
    return {name: f"{name}:app" for name in names}


_HIDDEN = ""
_CORE: Mapping[str, Mapping[str, Reference]] = {
    "Everyday": _functions("cluster", "status", "top", "switchover", "restart", "dsn")
    | _functions("tools", "psql")
    | _groups("config"),
    "Diagnosis": _functions("cluster", "doctor", "explain", "history", "events", "version")
    | _functions("tools", "logs", "check", "report"),
    "Maintenance": _functions("cluster", "maintenance", "pause", "resume")
    | _groups("members", "operations")
    | _functions("operations", "schedule")
    | _functions("upkeep", "upgrade"),
    "Backup and recovery": _functions("cluster", "failover", "reinit") | _groups("raft"),
    "Setup": _groups("demo")
    | _functions("init", "init")
    | _functions("cluster", "node", "bootstrap", "join")
    | _groups("contexts")
    | _functions("tools", "completion"),
    "Security": _groups("certs", "tokens") | _functions("upkeep", "passwords", "audit"),
    _HIDDEN: {"list": "patronictl:list_members"}
    | _functions("patronictl", "topology", "show-config", "edit-config", "flush", "query"),
}
"""The modules are in cli/commands."""


@frozen
class _Entry:
    group: str
    reference: Reference
    feature: Feature | None = None


ENTRIES = {name: _Entry(group, each) for group, commands in _CORE.items() for name, each in commands.items()} | {
    name: _Entry(feature.help_group, each, feature) for feature in FEATURES for name, each in feature.commands.items()
}


def _command(name: str, target: Any, **options: Any) -> Any:
    holder = typer.Typer(rich_markup_mode=None)
    if isinstance(target, typer.Typer):
        holder.add_typer(target, name=name, **options)
    else:
        holder.command(name, **options)(target)
    return get_group(holder).commands[name]


class _PassesOptionsOn(TyperCommand):
    def parse_args(self, context: Any, arguments: list[str]) -> list[str]:
        from appliance.cli.psql_arguments import separated

        is_completing = context.resilient_parsing
        return super().parse_args(context, arguments if is_completing else separated(arguments))


def _load(name: str, entry: _Entry) -> Any:
    if entry.feature is None:
        module, _, attribute = entry.reference.partition(":")
        target = getattr(import_module(f"appliance.cli.commands.{module}"), attribute)
        if name == "psql":
            return _command(name, target, cls=_PassesOptionsOn)
        return _command(name, target, hidden=entry.group == _HIDDEN)
    try:
        return _command(name, entry.feature.load(entry.reference))
    except Exception as error:  # noqa: BLE001  `--help` and the other commands must still work
        problem = f"feature.failed: cannot load the feature {entry.feature.name}: {error!r}; reinstall pg-appliance"

    def unavailable() -> None:
        """Unavailable. Run the command to see why."""
        raise CommandError(Code.FAILED, problem)

    return _command(name, unavailable, context_settings={"allow_extra_args": True, "ignore_unknown_options": True})


def _add_guidance(name: str, command: Any) -> None:
    """Give a command and those below it their examples and their completion."""
    if examples := tasks.examples_of(name):
        command.epilog = "\n".join(["\b", *examples])  # \b keeps the line breaks
    for parameter in command.params:
        completion.attach(name, parameter)
    for word, below in getattr(command, "commands", {}).items():
        _add_guidance(f"{name} {word}", below)


class _Commands(Mapping[str, Any]):
    def __init__(self) -> None:
        groups = [*_CORE, *(entry.group for entry in ENTRIES.values())]
        names = sorted((name for name in ENTRIES if " " not in name), key=lambda n: groups.index(ENTRIES[n].group))
        self._built: dict[str, Any] = dict.fromkeys(names)

    def __getitem__(self, name: str) -> Any:
        if self._built[name] is None:
            self._built[name] = command = _load(name, ENTRIES[name])
            for words, entry in ENTRIES.items():
                if words.startswith(f"{name} "):
                    command.add_command(_load(words.split()[1], entry))
            _add_guidance(name, command)
        return self._built[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._built)

    def __len__(self) -> int:
        return len(self._built)


class Root(TyperGroup):
    def __init__(self, **options: Any) -> None:
        options["commands"] = _Commands()
        super().__init__(**options)

    def parse_args(self, context: Any, arguments: list[str]) -> list[str]:
        if not context.resilient_parsing:
            return super().parse_args(context, arguments)
        # Completion gets the words from the shell and runs no callback, but must ask the cluster that they select.
        with suppress(CommandError):
            arguments = hoisted(arguments)
        rest = super().parse_args(context, arguments)
        if self.callback is not None:
            with suppress(CommandError):
                context.invoke(self.callback, **context.params)
        return rest

    def resolve_command(self, context: Any, arguments: list[str]) -> Any:
        if not context.resilient_parsing:
            name = arguments[0]
            if name not in self.commands:
                tasks.refuse_guess([name])
            elif arguments[1:]:
                below = getattr(self.commands[name], "commands", None)
                if below and arguments[1] not in below:
                    tasks.refuse_guess(arguments[:2])
        return super().resolve_command(context, arguments)

    def help_groups(self) -> dict[str, list[str]]:
        groups: dict[str, list[str]] = {}
        for name in self.commands:
            groups.setdefault(ENTRIES[name].group, []).append(name)
        del groups[_HIDDEN]
        return groups

    def format_commands(self, _context: object, formatter: Any) -> None:
        width = max(map(len, self.commands))
        limit = formatter.width - 6 - width
        for title, names in self.help_groups().items():
            with formatter.section(title):
                formatter.write_dl([(n.ljust(width), self.commands[n].get_short_help_str(limit)) for n in names])
        with formatter.section("Everyday tasks, by example"):
            formatter.write("".join(f"  {line}\n" for line in tasks.overview()))
