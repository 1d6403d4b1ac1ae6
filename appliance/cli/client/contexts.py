"""Contexts: named connection settings for operators who manage several clusters from their own machine."""

import json
import os
import sys
from collections.abc import Mapping
from pathlib import Path

from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say
from appliance.config.instances import installed
from appliance.input import InputError, read_file, read_toml

Contexts = Mapping[str, Mapping[str, str]]
_KEYS = ("api", "token_file", "ca")


def _file() -> Path:
    base = os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config"
    return Path(base) / "appliance" / "contexts.toml"


def read() -> tuple[str, Contexts]:
    """Return the current context's name and all contexts. Fail with exit code 2 if the file is unreadable."""
    current, known = _load()
    return current, {name: _validated(name, context) for name, context in known.items()}


def unvalidated() -> Mapping[str, object]:
    """Return all contexts as they are written; see `usable`. Fail with exit code 2 if there is none."""
    if not (known := _load()[1]):
        raise CommandError(Code.USAGE, f"no contexts in {_file()}; save one with `appliance contexts add NAME URL`")
    return known


def usable(name: str, saved: object) -> Mapping[str, str]:
    """Return a context that is valid and has a URL. Otherwise fail with exit code 2."""
    if not (context := _validated(name, saved)).get("api"):
        raise CommandError(Code.USAGE, f"{_file()}: contexts.{name} has no api; add the URL of a node")
    return context


def _load() -> tuple[str, Mapping[str, object]]:
    try:
        saved = read_toml(read_file(_file()))
    except FileNotFoundError:
        return "", {}
    except (OSError, InputError) as error:
        raise CommandError(Code.USAGE, f"{_file()}: {error}") from None
    known = saved.get("contexts", {})
    return str(saved.get("current", "")), known if isinstance(known, dict) else {"NAME": known}


def _validated(name: str, context: object) -> Mapping[str, str]:
    if not isinstance(context, dict) or not all(isinstance(context.get(key, ""), str) for key in _KEYS):
        fix = 'write a table [contexts.NAME] with values in quotes, like api = "http://10.0.0.11:8008"'
        raise CommandError(Code.USAGE, f"{_file()}: contexts.{name} is not valid; {fix}")
    return context


def chosen() -> Mapping[str, str] | None:
    """Return the context that $APPLIANCE_CONTEXT names, or else the current context."""
    wanted = os.environ.get("APPLIANCE_CONTEXT", "")
    current, known = read()
    name = wanted or current
    if not name:
        return None
    if name not in known:
        raise _unknown(name, known)
    return usable(name, known[name])


def listed(output: Format) -> None:
    current, known = read()
    rows = [[name, "in use" if name == current else "-", found.get("api", "")] for name, found in sorted(known.items())]
    emit(
        [{"name": name, **found} for name, found in sorted(known.items())], Table(["NAME", "USE", "API"], rows), output
    )


def add(name: str, api: str, token_file: str, ca: str) -> None:
    """Save a context. It becomes the current one if none is selected, unless commands address this host's node."""
    current, known = read()
    selects = not current and not installed()
    files = {"token_file": token_file, "ca": ca}
    found = {key: str(Path(file).expanduser().absolute()) for key, file in files.items() if file}
    _write(name if selects else current, {**known, name: {"api": api, **found}})
    if selects:
        say(sys.stderr, f"commands now use the context {name!r}; `appliance contexts use none` returns to this host")


def use(name: str) -> None:
    """Select the current context. `none` returns to this host's node."""
    _, known = read()
    if name != "none" and name not in known:
        raise _unknown(name, known)
    _write("" if name == "none" else name, known)


def remove(name: str) -> None:
    current, known = read()
    if name not in known:
        raise _unknown(name, known)
    _write("" if current == name else current, {other: found for other, found in known.items() if other != name})


def _unknown(name: str, known: Contexts) -> CommandError:
    return CommandError(Code.USAGE, f"unknown context {name!r}; saved contexts: {', '.join(sorted(known)) or 'none'}")


def _write(current: str, known: Contexts) -> None:
    """Write contexts.toml atomically."""
    lines = [f"current = {_quoted(current)}"]
    for name, found in known.items():
        lines += [
            "",
            f"[contexts.{_quoted(name)}]",
            *(f"{key if key in _KEYS else _quoted(key)} = {_quoted(text)}" for key, text in found.items()),
        ]
    file = _file()
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    new = file.with_name(f"{file.name}.new")
    new.write_text("\n".join(lines) + "\n", encoding="utf-8", errors="replace")
    new.replace(file)


def _quoted(text: str) -> str:
    """Quote as JSON, but without surrogate pairs and a literal DEL, which TOML forbids."""
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")
