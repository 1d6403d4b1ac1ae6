"""`appliance report`: collect cluster state and local files in a ZIP file, with secrets removed."""

import json
import os
import platform
import re
import sys
import time
import zipfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from typing import Any

from appliance import __version__
from appliance.cli.client.api import Client
from appliance.cli.client.node_file import load
from appliance.cli.client.target import find_target
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.invoker import give_to_invoker
from appliance.cli.term.output import Format, Table, emit, rendered, say
from appliance.cli.term.progress import waiting
from appliance.cluster.redaction import (
    HIDDEN,
    hidden_log_fields,
    hidden_message,
    hidden_parameter,
    hidden_setting,
    redacted,
)
from appliance.config.model import NodeConfig
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.config.include import OVERRIDE_FILE, REPLICATION_FILE
from appliance.postgres.log.redaction import without_statements
from appliance.postgres.util.errors import PostgresError

_QUESTIONS = (
    "cluster", "members", "explain", "history", "events", "operations",
    "config", "config/history", "raft", "checks", "logs",
)  # fmt: skip
_TAIL_BYTES = 2 << 20
_QUOTED_OUTPUT = re.compile(
    r"((?:exit code \d+|(?<!by )signal \d+|killed after [\d.]+ s): |post_bootstrap: [^;]*; "
    r"|(?<![\w.-])(?!pg|postgres|initdb)[\w.-]+ exited with code \d+: "
    r"|\b(?:LINE \d+|QUERY|STATEMENT|CONTEXT): ).+",
    re.DOTALL,
)
"""Where a message of the node continues with a script's output or with a statement."""


def report(file: str, output: Format, *, with_statements: bool = False) -> None:
    """Write the report with mode 0600. Missing parts are noted in it; failed API requests also go to stderr."""
    target = find_target()
    configs = [load(path) for path in target.configs]
    secrets = [secret for config in configs for secret in _secrets(config)]
    client = Client(target.endpoints)
    path = Path(file or f"appliance-report-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}.zip")
    if path.exists():
        raise CommandError(Code.REFUSED, f"{path} already exists; choose another name with --file")
    packed, names = BytesIO(), []
    with waiting("collecting diagnostics"), zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as bundle:
        for name, text in (*_from_api(client), *_from_host(configs, with_statements=with_statements)):
            bundle.writestr(name, redacted(text, secrets))
            names.append(name)
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as written:
        give_to_invoker(written.fileno())
        written.write(packed.getbuffer())
    if with_statements:
        say(sys.stderr, "appliance: the report contains SQL statements, which may have passwords; read it first")
    found = {"file": str(path.absolute()), "contents": names}
    emit(found, Table(["FILE", "PARTS"], [[str(path), str(len(names))]]), output, text=[str(path)])


def _from_api(client: Client) -> Iterator[tuple[str, str]]:
    for question in _QUESTIONS:
        try:
            answer = client.get(f"/api/v1/{question}")
        except CommandError as error:
            say(sys.stderr, f"appliance: {question}: {error}")
            yield f"cluster/{question.replace('/', '-')}.txt", str(error)
            continue
        yield (
            f"cluster/{question.replace('/', '-')}.json",
            json.dumps(_hidden(answer.body), indent=1, ensure_ascii=False),
        )


def _hidden(value: Any, key: str = "") -> Any:
    """Hide secrets in a response. The node shows them to an administrator, but the report is meant to be passed on."""
    if isinstance(value, list):
        return [_hidden(item, key) for item in value]
    if not isinstance(value, Mapping):
        return _QUOTED_OUTPUT.sub(rf"\1{HIDDEN}", hidden_message(value)) if isinstance(value, str) else value
    match key:
        case "document" | "before" | "after":
            return hidden_setting("", value)
        case "pending_restart":
            return {
                name: {age: hidden_parameter(name, text) for age, text in pair.items()} for name, pair in value.items()
            }
        case "drift" if "value" in value:
            return {**value, "value": hidden_parameter(value["name"], value["value"])}
        case "lines" if "fields" in value:
            of_query = {"problem": HIDDEN} if value["event"] == "metrics.failed" else {}
            return {**value, "fields": _hidden(hidden_log_fields(value["event"], value["fields"] | of_query))}
        case _:
            return {name: _hidden(below, name) for name, below in value.items()}


def _from_host(configs: Sequence[NodeConfig], *, with_statements: bool) -> Iterator[tuple[str, str]]:
    system = [f"appliance {__version__}", f"python {platform.python_version()}", platform.platform()]
    yield "versions.txt", "\n".join(system)
    for config in configs:
        # Write the parsed settings, because comments and YAML's many ways to write a value would evade a filter.
        settings = hidden_setting("", config.model_dump(mode="json", by_alias=True, exclude_unset=True, warnings=False))
        yield f"{config.name}/node.yml", "\n".join(rendered(settings, Table((), ()), Format.YAML))
        directory = config.state_dir
        for name, path in {
            "postgres.log": directory / "postgres.log",
            "guard.log": directory / "guard" / "guard.log",
            "notes.json": directory / "notes.json",
            "appliance.conf": config.postgresql.data_dir / "appliance.conf",
            "replication.conf": config.postgresql.data_dir / REPLICATION_FILE,
            OVERRIDE_FILE: directory / OVERRIDE_FILE,
        }.items():
            try:
                text = _tail(path)
                text = without_statements(text) if name == "postgres.log" and not with_statements else text
            except OSError as error:
                text = f"{path}: {(error.strerror or str(error)).lower()}"
            yield f"{config.name}/{name}", hidden_message(text)


def _tail(path: Path) -> str:
    """Leave out a line whose start is cut off, because the start shows whether it has a secret."""
    with path.open("rb") as file:
        if file.seek(max(0, path.stat().st_size - _TAIL_BYTES)):
            file.readline()
        return file.read().decode(errors="replace")


def _secrets(config: NodeConfig) -> Iterator[str]:
    """Yield the node's token and passwords for redaction. Skip files that this user cannot read."""
    for path in (config.http.token_file, config.application_password_file, config.webhooks.secret_file):
        if path and (text := _read(path).strip()):
            yield text
    for line in _read(config.state_dir / "pgpass").splitlines():
        if password := line.rpartition(":")[2]:
            yield password
    with suppress(PostgresError):
        if credentials := Credentials.load(config.credentials_file):
            yield from credentials.roles.values()


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""
