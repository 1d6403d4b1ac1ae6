"""Run `backup find`, `extract`, `open` and `close`, and fetch their results."""

import hashlib
import io
import json
import os
import secrets
import shlex
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import IO

from appliance.cli.client.api import LOADING_LIMIT_S, REPOSITORY_LIMIT_S, Client, Document, connect
from appliance.cli.client.http import NoAnswerError, call
from appliance.cli.handlers.operation import (
    ChangeRequest,
    carry_out,
    completed,
    operation_table,
    request,
    show_done,
    submit,
)
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.invoker import give_to_invoker
from appliance.cli.term.output import Table, emit
from appliance.cli.term.progress import waiting
from appliance.features.backup.rules.messages import DEPENDENTS, RESULT
from appliance.input.times import EARLIEST
from appliance.words import utc

_BACKUPS = "/api/v1/backups"


def ago(seconds: float) -> str:
    return max(EARLIEST, datetime.now(UTC) - timedelta(seconds=seconds)).isoformat()


def find(body: Document, options: RunOptions) -> None:
    client, content = connect(), io.BytesIO()
    if (ended := _run(client, "find", body, options)) is None:
        return
    _download(client, ended["id"], RESULT, content)
    _discard(client, ended["id"])
    found, repo = json.loads(content.getvalue()), " --repo 2" * (body["repo"] == 2)
    rows = [
        [
            each["time"],
            str(each["xid"]),
            change["action"],
            change["database"] or f"OID {change['database_oid']}",
            _table(change),
            str(change["rows"] or "-"),
            f"--to-lsn {each['target']['lsn']} --timeline {each['target']['timeline']}{repo}",
        ]
        for each in found["transactions"]
        for change in each["changes"]
    ]
    table = Table(["TIME", "XID", "ACTION", "DATABASE", "TABLE", "ROWS", "TARGET BEFORE IT"], rows)
    emit(found, table, options.output, text=[*(table.lines() if rows else ()), found["message"]])


def _table(change: Document) -> str:
    if change["table"]:
        return ".".join(filter(None, (change["schema"], change["table"])))
    return f"OID {change['table_oid']}" if change["table_oid"] else f"file {change['file']}" if change["file"] else "-"


def extract(body: Document, file: Path | None, options: RunOptions) -> int:
    if file is None:
        return carry_out(_change("extract", body), options)
    client = connect()
    if os.path.lexists(file) or str(file) == "-":
        raise CommandError(Code.USAGE, f"--file: {file} must be a new file; choose another name")
    with _beside(file) as partial:
        if (ended := _run(client, "extract", body, options)) is None:
            return Code.DONE
        _download(client, ended["id"], RESULT, partial)
        file.touch(0o600, exist_ok=False)
        _install(partial, file)
    message = f"wrote {file}; {ended['message']}"
    sql_file = file.with_name(f"{file.name}.{DEPENDENTS}")
    if os.path.lexists(sql_file):  # it belongs to an earlier extract, and may have been edited
        sql_file.rename(f"{sql_file}.before-{ended['id']}")
    if DEPENDENTS in _files(client, ended["id"]):
        with _beside(sql_file) as partial:
            _download(client, ended["id"], DEPENDENTS, partial)
            _install(partial, sql_file)
        message = message.replace(f"; {DEPENDENTS} has", f"; {sql_file} has")
    _discard(client, ended["id"])
    return show_done({**ended, "message": message}, options.output)


def _install(partial: IO[bytes], file: Path) -> None:
    give_to_invoker(partial.fileno())
    os.fsync(partial.fileno())
    os.rename(partial.name, file)


@contextmanager
def _beside(file: Path) -> Iterator[IO[bytes]]:
    """Yield a private file in the same directory, so that an unusable place fails before the restore."""
    code = Code.USAGE
    try:
        with tempfile.NamedTemporaryFile(dir=file.parent, prefix=".extract-", delete=False) as partial:
            code = Code.FAILED
            try:
                yield partial
            finally:
                Path(partial.name).unlink(missing_ok=True)
    except OSError as error:
        raise CommandError(code, f"--file: cannot write {file}: {error.strerror}") from None


def open_copy(body: Document, options: RunOptions) -> int:
    if not options.wait:
        return carry_out(_change("open", body), options)
    client = connect()
    if (ended := _run(client, "open", body, options)) is None:
        return Code.DONE
    copy = _artifacts(client, ended["id"])[0]
    text = [
        f"✓ open done: {ended['message']}",
        f"Until {utc(copy['expires_s'])}, connect on {copy['member']} as root or the node's user:",
        f"  psql {shlex.quote(copy['dsn'])}",
    ]
    emit({**ended, "copy": copy}, operation_table([ended]), options.output, text=text)
    return Code.DONE


def close(body: Document, options: RunOptions) -> None:
    if (answer := submit(_change("close", body), options)) is not None:
        emit(answer, Table(["MESSAGE"], [[answer["message"]]]), options.output, text=[f"✓ {answer['message']}"])


def open_operation() -> str:
    for each in connect().read(_BACKUPS).get("artifacts", ()):
        if each["kind"] == "copy":
            return str(each["operation"])
    raise CommandError(
        Code.REFUSED, "no restored copy is open; run `appliance backup open --to TIME` (backup.not_open)"
    )


def _change(verb: str, body: Document) -> ChangeRequest:
    return ChangeRequest(f"backup {verb}", f"{_BACKUPS}/{verb}", body, "", limit_s=REPOSITORY_LIMIT_S)


def _run(client: Client, verb: str, body: Document, options: RunOptions) -> Document | None:
    """Return the finished operation, or None after a dry run."""
    operation = secrets.token_hex(8)
    answer = request(client, _change(verb, body), options, operation)
    return None if answer is None else completed(client, operation, options.timeout_s)


def _artifacts(client: Client, operation: str) -> list[Document]:
    found = [each for each in client.read(_BACKUPS)["artifacts"] if each["operation"] == operation]
    if not found:
        raise CommandError(Code.FAILED, f"the result of operation {operation} is gone; see `appliance status`")
    return found


def _files(client: Client, operation: str) -> dict[str, Document]:
    return {file["name"]: file for each in _artifacts(client, operation) for file in each["files"]}


def _download(client: Client, operation: str, name: str, file: IO[bytes]) -> None:
    """Fetch one file of the result, and check it. A broken transfer continues where it stopped."""
    expected = _files(client, operation)[name]
    digest = hashlib.sha256()
    problem = "it is incomplete or damaged"
    path = f"{_BACKUPS}/results/{operation}"

    def write(part: bytes) -> None:
        try:
            file.write(part)
            file.flush()
        except OSError as error:
            raise CommandError(Code.FAILED, f"cannot write the result: {error.strerror}; it stays at {path}") from None
        digest.update(part)
        bar.advance(file.tell() / expected["size_bytes"], time.monotonic())

    with waiting("downloading") as bar:
        for endpoint in (each for each in [*client.endpoints] * 3 if file.tell() < expected["size_bytes"]):
            try:
                problem = (
                    call(endpoint, "GET", f"{path}?file={name}&offset={file.tell()}", LOADING_LIMIT_S, sink=write).text(
                        "detail"
                    )
                    or problem
                )
            except NoAnswerError as error:
                problem = f"{endpoint.shown}: {error}"
    if digest.hexdigest() != expected["sha256"]:
        raise CommandError(Code.FAILED, f"cannot download {path}: {problem}")


def _discard(client: Client, operation: str) -> None:
    with suppress(CommandError):  # it also expires
        client.change(f"{_BACKUPS}/results/{operation}", {}, method="DELETE")
