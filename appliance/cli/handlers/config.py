"""`appliance config`: show, compare and change the cluster configuration."""

import json
import os
import shlex
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any
from urllib.parse import urlencode

import yaml

from appliance.cli.client.api import connect
from appliance.cli.handlers import config_outcome, declared
from appliance.cli.handlers.operation import ChangeRequest, emit_checks, request
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say
from appliance.cluster import config_input
from appliance.cluster.config import KNOWN_KEYS, PARAMETER_SECTIONS, unknown_setting
from appliance.cluster.config_defaults import with_defaults
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.declared.values import ROLLBACK_REASON
from appliance.cluster.redaction import is_redacted, restored
from appliance.cluster.standby.policy import SECTION
from appliance.input import InputError, read_file, read_single, read_stream, read_value, read_yaml
from appliance.status.config_changes import as_typed, changes, leaves
from appliance.words import escaped

_PATH = "/api/v1/config"
_CHANGES_LISTED = 8


def show(version: int | None, output: Format, *, defaults: bool = False) -> None:
    body = _get() if version is None else _version(version)
    if defaults:
        body = {**body, "document": _with_defaults(body["document"])}
    emit(body, _table(body["document"]), output)


def show_document(output: Format) -> None:
    """Show the configuration without its version, in the form that `apply` reads."""
    document = _get()["document"]
    emit(document, _table(document), output)


def get(key: str, output: Format, *, defaults: bool = False) -> None:
    """Print one setting. Fail with exit code 1 if it is not set, or exit code 2 if the key is unknown."""
    if not any(f"{key}.".startswith(f"{known}.") or known.startswith(f"{key}.") for known in KNOWN_KEYS):
        raise CommandError(Code.USAGE, unknown_setting(key))
    document = _get()["document"]
    value = _find(_with_defaults(document) if defaults else document, key)
    if value is None:
        value = _find(document, key.replace("postgresql.parameters.", "postgresql.parameters_tuned.", 1))
    if value is None:
        default = None if defaults else _find(_with_defaults(document), key)
        applies = "" if default is None else f": {as_typed(default)} (--defaults prints it)"
        if key.startswith("postgresql.parameters."):
            applies = f"; `appliance psql -c 'SHOW {_parts(key)[-1]}'` prints the value in force"
        raise CommandError(Code.FAILED, f"{key} is not set in the cluster configuration; the default applies{applies}")
    emit(value, Table([key], [[as_typed(value)]]), output, text=[as_typed(value)])


def _find(value: object, key: str) -> object:
    for part in _parts(key):
        alike = [name for name in value if name.lower() == part.lower()] if isinstance(value, Mapping) else []
        if not isinstance(value, Mapping) or not alike:
            return None
        value = value[part if part in alike else alike[-1]]
    return value


def _with_defaults(document: Mapping[str, object]) -> Mapping[str, object]:
    try:
        return with_defaults(document)
    except ConfigError as error:
        raise CommandError(Code.FAILED, f"cannot derive the defaults: {error}; use the members' version") from None


def history(output: Format) -> None:
    """Print who changed what, newest first. Secrets are hidden from every scope; `config diff` shows them."""
    versions = _history()
    documents = {0: {}} | {entry["version"]: entry["document"] for entry in versions}
    listed = [{**entry, "changes": _changes_in(entry["version"], documents)} for entry in reversed(versions)]
    rows = [[str(v["version"]), v["at"] or "-", v["requester"] or "-", v["reason"] or "-"] for v in listed]
    header = ["VERSION", "SINCE", "BY", "REASON"]
    # The changes get lines of their own, where a narrow terminal does not drop them.
    layout = Table(header, rows).layout()
    text = [layout.header]
    for lines, entry in zip(layout.rows, listed, strict=True):
        described = _described(entry)
        text += [*lines, *(f"    {change}" for change in described[:_CHANGES_LISTED])]
        if more := len(described[_CHANGES_LISTED:]):
            text.append(f"    and {more} more; see `appliance config history -o yaml`")
    wide = [[*row, "; ".join(_described(entry))] for row, entry in zip(rows, listed, strict=True)]
    emit(listed, Table([*header, "CHANGES"], wide), output, text=[*text, *layout.note])


def _changes_in(version: int, documents: Mapping[int, Mapping[str, object]]) -> list[dict[str, str]] | None:
    """Return None if the version before it is no longer kept."""
    if (before := documents.get(max(0, version - 1))) is None:
        return None
    changed = changes(before, documents[version], hide_secrets=True)
    return [dict(zip(("setting", "old", "new"), row, strict=True)) for row in changed]


def _described(entry: Mapping[str, Any]) -> list[str]:
    if entry["changes"] is None:
        return ["the version before it is no longer kept; see `appliance audit`"]
    if not entry["changes"] and is_redacted(entry["document"]):
        return ["only hidden values; scope admin shows their keys"]
    return [f"{each['setting']}: {each['old']} -> {each['new']}" for each in entry["changes"]]


def diff(old: int | None, new: int | None, output: Format) -> None:
    """Compare two versions. By default, show the most recent change."""
    versions = [entry["version"] for entry in _history()]
    to = _version(new if new is not None else versions[-1])
    before = _version(old if old is not None else max(versions[0], to["version"] - 1))
    changed = changes(before["document"], to["document"])
    names = [f"VERSION {before['version']}", f"VERSION {to['version']}"]
    emit(
        [dict(zip(("setting", "old", "new"), row, strict=True)) for row in changed],
        Table(["SETTING", *names], changed),
        output,
    )


def change(settings: Sequence[str], reason: str, options: RunOptions) -> None:
    """Apply KEY=VALUE settings. Fail with exit code 7 after a concurrent change, or exit code 4 if refused."""
    patch = patch_of(settings)
    declared.refuse_repeated_drops(connect(), config_input.convert(patch).document)
    _change("config set", [(patch, False)], reason, options)


def apply(file: str, whole: bool, reason: str, options: RunOptions) -> None:
    """Merge a file into the configuration, or replace the configuration if `whole` is set."""
    _change("config apply", [(_read(file, whole=whole), whole)], reason, options)


def combine(replacement: str, file: str, settings: Sequence[str], options: RunOptions) -> None:
    """Make one change from a replacement, a file to merge and KEY=VALUE settings, in that order. Each may be empty."""
    files = [(_read(name, whole=whole), whole) for name, whole in ((replacement, True), (file, False)) if name]
    _change("config apply" if files else "config set", [*files, (patch_of(settings), False)], "", options)


def _change(what: str, steps: Sequence[tuple[Mapping[str, object], bool]], reason: str, options: RunOptions) -> None:
    held = _get()
    document = held["document"]
    for given, whole in steps:
        document = _converted(document, given, whole=whole)
        repeated = declared.repeated_drops(held["document"], config_input.convert(given).document)
        say(sys.stderr, *(escaped(f"note: {line}") for line in repeated))
    _propose(what, held, document, reason, options)


def _converted(present: Mapping[str, object], given: Mapping[str, object], *, whole: bool) -> Mapping[str, object]:
    """Convert here as well as on the Raft leader, so that the notes and the true differences are shown first."""
    if given.get("synchronous_mode") in ("on", "off"):  # a boolean, as Patroni's tools show it
        given = {**given, "synchronous_mode": given["synchronous_mode"] == "on"}
    converted = config_input.changed(present, given, whole=whole)
    say(sys.stderr, *(f"note: {line}" for line in converted.notes))
    return converted.document


def validate(file: str, output: Format) -> None:
    """Check a file as a complete configuration. Fail with exit code 4 if it would be refused."""
    document = _converted({}, _read(file, whole=True), whole=True)
    answer = connect().change(_PATH, document, dry_run=True, based_on=_etag(_get()), method="PUT")
    emit_checks("config validate", answer, output)


def rollback(version: int, reason: str, options: RunOptions) -> None:
    reason = reason or f"{ROLLBACK_REASON}{version}"
    if is_redacted(_version(version)["document"]):  # the node would keep the current secrets, not those of that version
        raise CommandError(Code.NOT_ALLOWED, f"version {version} has hidden values; use a token with scope admin")
    held, earlier = _get(), _version(version)["document"]
    for key in declared.dropped_by(held["document"], earlier):
        say(sys.stderr, escaped(f"note: {key}: left out, because a rollback does not repeat a drop"))
    _propose("config rollback", held, declared.without_old_drops(held["document"], earlier), reason, options)


def edit(reason: str, options: RunOptions) -> None:
    """Open the configuration in an editor, then show and confirm the result like any other change."""
    if not sys.stdin.isatty():
        raise CommandError(Code.REFUSED, "config edit needs a terminal; use `config set` or `config apply` instead")
    held = _get()
    text = yaml.safe_dump(_editable(held["document"]), sort_keys=False, allow_unicode=True) if held["document"] else ""
    head = f"# Version {held['version']}. Omitted keys use defaults; see docs/reference/cluster-configuration.md.\n"
    edited = _document(lambda: _edited(head + text), "the edited text", may_be_empty=not text)
    _propose("config edit", held, _converted({}, edited, whole=True), reason, options)


def _editable(section: Mapping[str, object], *, parameters: bool = False) -> dict[str, object]:
    """Write boolean parameters as PostgreSQL gets them, because `true` would be read back as that word."""
    if parameters:
        return {name: as_typed(value) if isinstance(value, bool) else value for name, value in section.items()}
    return {
        key: _editable(value, parameters=key in PARAMETER_SECTIONS) if isinstance(value, Mapping) else value
        for key, value in section.items()
    }


def _edited(text: str) -> bytes:
    """Open the text in an editor and return the result. Fail with exit code 1 if the editor fails."""
    editor = os.environ.get("VISUAL") or os.environ.get("EDITOR") or "vi"
    with NamedTemporaryFile("w+", encoding="utf-8", suffix=".yml", prefix="appliance-config-") as file:
        file.write(text)
        file.flush()
        try:
            ended = subprocess.run([*shlex.split(editor), file.name], check=False).returncode
        except OSError as error:
            raise CommandError(Code.FAILED, f"{editor}: {error.strerror}; set $EDITOR to another editor") from None
        if ended != 0:
            raise CommandError(Code.FAILED, f"{editor} exited with code {ended}; nothing was changed")
        return read_file(Path(file.name))  # some editors replace the file


def _propose(
    what: str, held: Mapping[str, Any], document: Mapping[str, object], reason: str, options: RunOptions
) -> None:
    """Show the differences, ask for confirmation, and replace the configuration if it is still at version `held`."""
    changed = changes(held["document"], document)
    if not changed:
        text = [f"nothing to change in version {held['version']}", *config_outcome.still_waiting(connect())]
        emit(held, _table(held["document"]), options.output, text=text)
        return
    if not options.quiet:
        say(sys.stderr, *(escaped(f"  {key}: {old} -> {new}") for key, old, new in changed))
    say(sys.stderr, *map(escaped, declared.new_warnings(held["document"], document)))
    question = f"Apply these changes to version {held['version']} of the cluster configuration?"
    if (SECTION in document) != (SECTION in held["document"]):
        demotes = "This makes the cluster read-only, and discards the commits that the source lacks."
        question = f"{demotes if SECTION in document else 'This promotes the standby cluster.'} {question}"
    if dropped := ", ".join(declared.dropped_by(held["document"], document)):
        question = escaped(f"This DROPS {dropped}. {question}")
    path = f"{_PATH}?{urlencode({'reason': reason})}" if reason else _PATH
    wanted = ChangeRequest(what, path, document, question, _etag(held), "PUT")
    answer = request(client := connect(), wanted, options)
    if answer is not None:
        version = held["version"] + 1
        applied = declared.outcome(client, held["document"], document, version)
        done = [*config_outcome.lines(client, version, held["document"], document), *applied]
        if options.output is not Format.TABLE and len(done) > 1 and not options.quiet:
            say(sys.stderr, *map(escaped, done))
        emit(answer.body, _table(answer.body["document"]), options.output, text=done)


def _history() -> Sequence[Mapping[str, Any]]:
    found: Sequence[Mapping[str, Any]] = _get(f"{_PATH}/history")["versions"]
    return found


def _version(version: int) -> Mapping[str, Any]:
    known = {entry["version"]: entry for entry in _history()}
    if version not in known:
        message = f"version {version} is not available; the history has versions {min(known)} to {max(known)}"
        raise CommandError(Code.USAGE, message)
    return known[version]


def _get(path: str = _PATH) -> Mapping[str, Any]:
    answer = connect().get(path)
    if not answer.ok:
        raise CommandError(Code.FAILED, f"{answer.endpoint.shown}: HTTP {answer.status}: {answer.text('detail')}")
    return dict(answer.body)


def _etag(held: Mapping[str, Any]) -> str:
    return f'"{held["version"]}"'


def _read(file: str, *, whole: bool) -> Mapping[str, object]:
    """Read a YAML or JSON file, or standard input if `file` is -."""
    given = _document(lambda: read_stream(sys.stdin.buffer) if file == "-" else read_file(Path(file)), file)
    settings, held = config_input.unwrapped(given), _get()
    if settings is not given:
        if given.get("version", held["version"]) != held["version"]:
            say(sys.stderr, escaped(f"note: {file} shows version {given['version']}, but {held['version']} is current"))
        if not whole and (kept := dict(leaves(held["document"])).keys() - dict(leaves(settings)).keys()):
            say(sys.stderr, escaped(f"note: not in {file}, but kept without --replace: {', '.join(sorted(kept))}"))
    return _as_stored(restored(settings, held["document"]), held["document"])


def _as_stored(given: Mapping[str, object], stored: Mapping[str, object]) -> dict[str, object]:
    """Keep each stored value whose printed form was read as text, such as `true` for a parameter."""
    kept = dict(given)
    for key in given.keys() & stored.keys():
        new, old = given[key], stored[key]
        if isinstance(new, Mapping) and isinstance(old, Mapping):
            kept[key] = _as_stored(new, old)
        elif isinstance(old, int | float) and new in (json.dumps(old), yaml.safe_dump(old).split()[0]):
            kept[key] = old
    return kept


def _document(read: Callable[[], bytes], where: str, *, may_be_empty: bool = False) -> Mapping[str, object]:
    try:
        parsed = read_yaml(read(), text_in=PARAMETER_SECTIONS)
    except (OSError, InputError) as error:
        raise CommandError(Code.USAGE, f"{where}: {getattr(error, 'strerror', None) or error}") from None
    if parsed is None and may_be_empty:
        return {}
    if parsed is None:  # a failed `command > file` leaves an empty file
        raise CommandError(Code.USAGE, f"{where}: is empty, so nothing was changed; write {{}} for no settings")
    if not isinstance(parsed, dict):
        raise CommandError(Code.USAGE, f"{where}: expected settings in the form KEY: VALUE")
    return parsed


def _table(document: Mapping[str, object]) -> Table:
    return Table(["SETTING", "VALUE"], [[key, as_typed(value)] for key, value in sorted(leaves(document))])


def patch_of(settings: Sequence[str]) -> dict[str, object]:
    """Convert settings such as `failover.fencing=lease` to a merge patch. Fail with exit code 2 on bad syntax."""
    patch: dict[str, object] = {}
    for setting in settings:
        key, equals, text = setting.partition("=")
        if not key or not equals:
            raise CommandError(Code.USAGE, f"{setting!r} is not in the form KEY=VALUE, such as synchronous_mode=quorum")
        *sections, name = _parts(key)
        is_parameter = len(sections) > 1 and sections[-1] in {*PARAMETER_SECTIONS, "recovery_conf"}
        is_parameter = is_parameter and len(sections) == (3 if sections[0] == "roles" else 2)
        try:
            if sections == ["accepted_findings"]:
                value: object = None if text == "null" else text
            elif is_parameter:
                value = read_single(text, booleans=False)
            else:
                value = read_value(text, text_in=PARAMETER_SECTIONS)
        except InputError as error:
            raise CommandError(Code.USAGE, f"{key}: {text!r:.80} is not a valid YAML value: {error}") from None
        inner = patch
        for section in sections:
            below = inner.setdefault(section, {})
            if not isinstance(below, dict):
                raise CommandError(Code.USAGE, f"{key}: conflicts with the value given for {section}; set only one")
            inner = below
        if name in inner and inner[name] != value:
            raise CommandError(Code.USAGE, f"{key}: is set twice; set it only once")
        inner[name] = value
    return patch


def _parts(key: str) -> list[str]:
    """Split a dotted key, keeping parameter names such as `auto_explain.log_min_duration` in one piece."""
    parts = key.split(".")
    if parts[0] == "postgresql" and len(parts) > 2 and parts[1].startswith("parameters"):
        return [*parts[:2], ".".join(parts[2:])]
    if parts[0] == "roles" and len(parts) > 3 and parts[2] == "parameters":
        return [*parts[:3], ".".join(parts[3:])]
    if parts[0] == "accepted_findings":
        return key.split(".", 1)
    return parts
