"""Read every saved context in parallel. A context that cannot be read becomes a row with the cause.

A token is sent only to the URLs of its own context. The environment's token is never used.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

from appliance.background import in_background
from appliance.cli.client import contexts
from appliance.cli.client.api import Document, Subject, expect_known_release, narrowed
from appliance.cli.client.target import Endpoint, context_target, node_url
from appliance.cli.handlers import doctor
from appliance.cli.term.exits import Code, CommandError
from appliance.features.fleet.client import FleetClient
from appliance.features.fleet.rows import HEALTH, Row, first_of, row_of, severity
from appliance.frozen import frozen, replace

_FAILURES = {Code.UNREACHABLE: "unreachable", Code.NOT_ALLOWED: "denied", Code.USAGE: "invalid"}


@frozen
class _Status:
    row: Row
    applied_index: int
    member_urls: Mapping[str, str]
    view: Document


class Survey:
    def __init__(self, *, check_hosts: bool = False, only: Subject | None = None) -> None:
        """Fail with exit code 2 if the contexts file is unreadable or has no context."""
        self._contexts = contexts.unvalidated()
        self._check_hosts = check_hosts
        self._only = only
        self._client = FleetClient()

    def rows(self, adjust: Callable[[Row], Row] = lambda row: row) -> list[Row]:
        """Return one row for each context, worst first."""
        rows, usable = [], {}
        for name, context in self._contexts.items():
            try:
                usable[name] = _endpoints(name, context)
            except CommandError as error:
                rows.append(_failed(name, error))
        running = [in_background(partial(self._row, *context)) for context in usable.items()]
        rows += [adjust(row.result()) for row in running]
        return sorted(rows, key=lambda row: (HEALTH.index(row.health), row.context))

    def _row(self, name: str, endpoints: Sequence[Endpoint]) -> Row:
        try:
            status = self._status(name, endpoints)
        except CommandError as error:
            return _failed(name, error)
        if not self._check_hosts:
            return status.row
        hosts = [in_background(partial(self._host, *member, endpoints)) for member in status.member_urls.items()]
        found = (*status.row.findings, *(finding for host in hosts for finding in host.result()))
        found = tuple(doctor.with_acceptances(found, status.view))
        problems = sorted(filter(doctor.is_problem, found), key=severity)
        health = "degraded" if problems and status.row.health == "healthy" else status.row.health
        return replace(status.row, health=health, detail=first_of([*map(doctor.described, problems)]), findings=found)

    def _status(self, name: str, endpoints: Sequence[Endpoint]) -> _Status:
        """Return the first status from a node with a quorum, or else the newest one."""
        stale = []
        for status in self._client.answers(endpoints, "/api/v1/cluster", partial(self._parse, name)):
            if status.row.health != "stale":
                return status
            stale.append(status)
        return max(stale, key=lambda status: status.applied_index)

    def _parse(self, name: str, view: Document, source: Endpoint) -> _Status:
        expect_known_release(view)
        found = doctor.cluster_findings(view) if self._check_hosts else doctor.reported_findings(view)
        urls = {str(m["name"]): source.url if m["name"] == view["node"] else str(m["api_url"]) for m in view["members"]}
        row = replace(row_of(name, narrowed(view, self._only)), findings=tuple(map(_as_text, found)))
        return _Status(row, int(view["applied"]["index"]), urls, view)

    def _host(self, member: str, url: str, endpoints: Sequence[Endpoint]) -> list[Document]:
        def parse(host: Document, _source: Endpoint) -> list[Document]:
            if host["node"] != member:
                raise CommandError(Code.UNREACHABLE, f"this is the API of {host['node']}")
            return [*map(_as_text, doctor.host_findings(member, host["checks"]))]

        # From this machine, the address that a member advertises may lead to another cluster.
        endpoint = next((saved for saved in endpoints if saved.url == url), Endpoint(url, ca=endpoints[0].ca))
        try:
            return next(self._client.answers([endpoint], "/api/v1/checks", parse))
        except CommandError as error:
            return [doctor.unasked(member, error, f"list {url} in the context, with a token that all members accept")]


def _endpoints(name: str, saved: object) -> Sequence[Endpoint]:
    context = contexts.usable(name, saved)
    for key in ("token_file", "ca"):
        file = context.get(key, "")
        try:
            if "\0" in file or Path(file).expanduser().is_fifo():  # reading a pipe could block every row
                raise CommandError(Code.USAGE, f"{key}: {file} is not a regular file")
        except (OSError, RuntimeError) as error:  # RuntimeError: ~USER names no user
            raise CommandError(Code.USAGE, f"{key}: {error}") from None
    for url in context.get("api", "").split(","):
        node_url(url, "api", "token_file")  # name the context's keys instead of the options
    endpoints = context_target(context, token="").endpoints
    if not endpoints[0].token.isascii():
        raise CommandError(Code.USAGE, f"{context['token_file']}: the token has an invalid character; copy it again")
    return endpoints


def _failed(name: str, error: CommandError) -> Row:
    fix = "; check the context's token_file" if error.code is Code.NOT_ALLOWED else ""
    return Row(name, _FAILURES[error.code], f"{error}{fix}")


def _as_text(finding: Document) -> Document:
    return {key: str(value) for key, value in finding.items()}
