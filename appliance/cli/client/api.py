"""The command line's API client. It tries each endpoint and converts every response to a value or an exit code.

A change that may have reached one node is never sent to another. Its outcome is reported as unknown.
"""

import os
import ssl
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import Any, Literal

from appliance.cli.client.http import Answer, NoAnswerError, call
from appliance.cli.client.target import Endpoint, find_target
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.progress import waiting
from appliance.frozen import frozen, replace

READ_LIMIT_S = 4.0
LOADING_LIMIT_S = 20.0
"""A node loads the features' routes at their first request, which takes longer than READ_LIMIT_S on a busy host."""
CHANGE_LIMIT_S = 25.0
"""The API answers a change within about 8 s, or within 23 s if it changes PostgreSQL parameters."""
REPOSITORY_LIMIT_S = 200.0
"""For requests that list the backup repository. The node waits for 185 s."""
_PING_S = 60.0
QUICK_LIMIT_S = 1.0
AWAKE_LIMIT_S = 1.0
"""The timeout for /liveness, which a node answers from memory."""

Document = Mapping[str, Any]
Method = Literal["POST", "PUT", "PATCH", "DELETE"]
Subject = Literal["cluster", "application"]


@frozen
class _Failure:
    """The reason why an endpoint could not be used."""

    line: str
    because: Literal["away", "quorum", "denied"]
    hint: str = ""


class Client:
    def __init__(self, endpoints: Sequence[Endpoint]) -> None:
        self.endpoints = endpoints

    def get(self, path: str, *, limit_s: float = READ_LIMIT_S) -> Answer:
        """Return the first successful response, or else the last one. Fail with exit code 3 if no node answers."""
        failures: list[_Failure] = []
        last: Answer | None = None
        for answer in self._answers(path, failures, limit_s):
            if answer.ok:
                return answer
            last = answer
        if last is None:
            raise _unreachable(failures)
        return last

    def read(self, path: str) -> Document:
        """Return the first successful response, even from a node without a quorum. Raise CommandError otherwise."""
        return document_of(self.get(path))

    def cluster(self) -> Document:
        return expect_known_release(self.view("/api/v1/cluster"))

    def view(self, path: str) -> Document:
        document: Document = self.best(path).body
        return document

    def best(self, path: str) -> Answer:
        """Return the response of a node with a quorum, or else the best informed stale one."""
        failures: list[_Failure] = []
        views: list[Answer] = []
        for answer in self._answers(path, failures):
            if answer.status == HTTPStatus.NOT_FOUND and answer.code:
                raise CommandError(Code.FAILED, f"{answer.text('detail')} ({answer.code})")
            if not answer.ok:
                line = f"{answer.endpoint.shown}: HTTP {answer.status} {answer.text('detail')}"
                failures.append(_Failure(line, "away"))
                continue
            views.append(answer)
            if answer.body["quorum"]:
                return views[-1]
        if not views:
            raise _unreachable(failures)
        return max(views, key=_knowledge)

    @waiting("waiting for the cluster")
    def change(
        self,
        path: str,
        body: Document,
        *,
        operation: str | None = None,
        dry_run: bool = False,
        based_on: str = "",
        method: Method = "POST",
        limit_s: float = CHANGE_LIMIT_S,
    ) -> Answer:
        """Send a change with its operation ID as the idempotency key. `based_on` is the ETag of the changed resource.

        The default ID is a new one. Return acceptances and refusals. Raise CommandError for any other outcome.
        """
        failures: list[_Failure] = []
        operation = os.urandom(8).hex() if operation is None else operation
        target = f"{path.partition('?')[0]}?dry_run=true" if dry_run else path
        sent = None if method == "DELETE" else body
        for endpoint in self.endpoints:
            try:
                if len(self.endpoints) > 1:
                    # A hung node still accepts connections, and a change sent to it could not be retried elsewhere.
                    call(endpoint, "GET", "/liveness", limit_s=AWAKE_LIMIT_S)
            except NoAnswerError as error:
                failures.append(_failure(endpoint, error))
                continue
            try:
                send = partial(
                    call, endpoint, method, target, limit_s, sent, idempotency_key=operation, if_match=based_on
                )
                answer = _while_awake(endpoint, send) if limit_s > REPOSITORY_LIMIT_S else send()
            except NoAnswerError as error:
                if error.sent and not dry_run:
                    raise unknown(operation, f"{endpoint.shown} did not answer: {error}") from None
                failures.append(_failure(endpoint, error))
                continue
            if answer.status == 503 and answer.code == "quorum.none":
                failures.append(_Failure(f"{endpoint.shown}: {answer.text('detail')}", "quorum"))
                continue
            return _passed(answer, operation)
        raise _unreachable(failures)

    def _answers(self, path: str, failures: list[_Failure], limit_s: float = READ_LIMIT_S) -> Iterator[Answer]:
        for endpoint in self.endpoints:
            try:
                answer = _get(endpoint, path, limit_s)
            except NoAnswerError as error:
                failures.append(_failure(endpoint, error))
                if error.denied and endpoint.socket is not None and _has_usable_url(endpoint):
                    # A local user without access to the socket can still read over TCP, like any remote client.
                    yield from Client([replace(endpoint, socket=None)])._answers(path, [], limit_s)
                continue
            if answer.status == HTTPStatus.UNAUTHORIZED:
                failures.append(_Failure(f"{endpoint.shown}: {answer.text('detail')}", "denied"))
            else:
                yield answer


def connect() -> Client:
    """Create a client for the cluster that the command line or the environment selects."""
    return Client(find_target().endpoints)


def quick_read(path: str) -> Document:
    """Return the first answer of any node, or an empty document. Never fail, and never make a shell wait."""
    import queue
    import threading

    answers: queue.SimpleQueue[Document] = queue.SimpleQueue()

    def ask(endpoint: Endpoint) -> None:
        body: Document = {}
        with suppress(CommandError, NoAnswerError):
            answer = call(endpoint, "GET", path, limit_s=QUICK_LIMIT_S)
            body = answer.body if answer.ok else {}
        answers.put(body)

    with suppress(CommandError, OSError, queue.Empty):
        endpoints = find_target().endpoints
        for endpoint in endpoints:  # in threads, because a name lookup has no timeout
            threading.Thread(target=ask, args=(endpoint,), daemon=True).start()
        until_s = time.monotonic() + QUICK_LIMIT_S
        for _ in endpoints:
            if body := answers.get(timeout=max(0.0, until_s - time.monotonic())):
                return body
    return {}


def cluster_if_known(client: Client) -> Document:
    """Return the status, or an empty document while no node answers."""
    try:
        return client.cluster()
    except CommandError:
        return {}


def _while_awake(endpoint: Endpoint, send: Callable[[], Answer]) -> Answer:
    from appliance.background import watched  # slow to import

    def ping() -> None:
        try:
            call(endpoint, "GET", "/liveness", limit_s=_PING_S)
        except NoAnswerError as error:
            error.sent = True  # the change was
            raise

    return watched(send, ping, _PING_S)


def document_of(answer: Answer) -> Document:
    """Return the body of a successful read. Raise CommandError for any other response."""
    if not answer.ok:
        code = Code.NOT_ALLOWED if answer.status == HTTPStatus.FORBIDDEN else Code.FAILED
        raise CommandError(code, answer.text("detail") or f"HTTP {answer.status}")
    document: Document = answer.body
    return document


def _knowledge(view: Answer) -> tuple[int, bool, int]:
    """Rank a view without a quorum. Within an epoch, only the primary knows whether commits pass."""
    body = view.body
    is_primary = "node" in body and body.get("primary") == body["node"]
    return int(body.get("epoch", 0)), is_primary, int(body["applied"]["index"])


def _get(endpoint: Endpoint, path: str, limit_s: float) -> Answer:
    """Send a GET. After a timeout, repeat it with more time if the node still answers its health checks."""
    try:
        return call(endpoint, "GET", path, limit_s)
    except NoAnswerError as error:
        if not (error.sent and isinstance(error.cause, TimeoutError)):
            raise
    call(endpoint, "GET", "/liveness", AWAKE_LIMIT_S)
    return call(endpoint, "GET", path, LOADING_LIMIT_S)


def _has_usable_url(endpoint: Endpoint) -> bool:
    """Check the CA file too: it is usually in the state directory, which other users cannot enter."""
    if endpoint.url.startswith("https:") and endpoint.ca:
        return os.access(endpoint.ca, os.R_OK)
    return bool(endpoint.url)


def _tls_hint(endpoint: Endpoint, cause: Exception) -> str:
    if isinstance(cause, ssl.SSLCertVerificationError):
        if endpoint.ca:
            return f"check the node's certificate and {endpoint.ca}"
        return "give the path of the cluster's ca.crt in APPLIANCE_CA, or with --ca of `appliance contexts add`"
    if isinstance(cause, ConnectionResetError) and endpoint.shown.startswith("http:"):
        return "if the node runs with http.tls, use https://"
    return ""


def _failure(endpoint: Endpoint, error: NoAnswerError) -> _Failure:
    hint = _tls_hint(endpoint, error.cause)
    return _Failure(f"{endpoint.shown}: {error}", "denied" if error.denied else "away", hint)


def _unreachable(failures: Sequence[_Failure]) -> CommandError:
    """Build the error for failed endpoints. A single failure goes in the message; several are listed below it."""
    kinds, lines = {failure.because for failure in failures}, [failure.line for failure in failures]
    code, one = Code.UNREACHABLE, len(failures) == 1
    if "quorum" in kinds:
        what, hint = "no quorum, nothing was changed", "start the missing nodes or repair the network"
    elif kinds == {"denied"}:
        code = Code.NOT_ALLOWED
        what, hint = "not allowed", "run this as root or as the node's user, or use --api URL and --token"
    else:
        what, hint = "no node answers", "is the node running?" if one else "are the nodes running?"
        hint = next((failure.hint for failure in failures if failure.hint), hint)
    if one:
        return CommandError(code, f"{what}: {lines[0]}; {hint}")
    return CommandError(code, f"{what}; {hint}", lines)


def unknown(operation: str, why: str) -> CommandError:
    """Build the error for a request that may have been carried out, or may still be."""
    message = f"outcome unknown: {why}; check `appliance operations show {operation}`"
    return CommandError(Code.UNKNOWN, message, [f"operation {operation}"])


def _passed(answer: Answer, operation: str) -> Answer:
    """Return an acceptance or a refusal (HTTP 409, 429). Raise CommandError for any other response."""
    detail = answer.text("detail") or f"HTTP {answer.status}"
    hint = f"; {answer.text('hint')}" if answer.text("hint") else ""
    if answer.ok or answer.status in {409, 429}:
        return answer
    match answer.status:
        case 401 | 403:
            raise CommandError(Code.NOT_ALLOWED, f"not allowed: {detail}{hint}")
        case 412:
            raise CommandError(Code.CHANGED, f"concurrent change: {detail}{hint}")
        case 422 | 400:
            raise CommandError(Code.USAGE, f"invalid request: {detail}{hint}")
        case 503 if answer.code == "outcome.unknown":
            raise unknown(answer.text("operation") or operation, detail)
        case _:
            raise CommandError(Code.FAILED, f"{answer.endpoint.shown}: HTTP {answer.status}: {detail}{hint}")


def expect_features(view: Document, *features: str) -> Document:
    """Return the view. Raise CommandError if the node could not fill in one of the features, which looks unused."""
    expect_known_release(view)
    if message := view_failure(view, *features):
        raise CommandError(Code.FAILED, f"feature.failed: {message}; try another node")
    return view


def view_failure(view: Document, *features: str) -> str:
    for name, error in view.get("failed_views", {}).items():
        if name in features:
            return f"{view['node']}: the feature {name} fails: {error}"
    return ""


def leader_of(view: Document) -> str | None:
    """Return the primary or the standby leader."""
    leader: str | None = view["primary"] or (view.get("standby") or {}).get("leader")
    return leader


def expect_known_release(view: Document) -> Document:
    """Refuse the status of a node before 0.6.0, which lacks fields that the commands read."""
    if "cluster_health" not in view:
        message = f"{view['node']} runs a release before 0.6.0; use that release's command line"
        raise CommandError(Code.FAILED, message, ["`appliance upgrade check` shows how to upgrade it"])
    return view


def cluster_problems(view: Document) -> list[Document]:
    """Return the findings without those about the application, for which no operation waits."""
    return [problem for problem in view["problems"] if not problem.get("application")]


def problems_of(view: Document, subject: Subject) -> list[Document]:
    """A stale view puts both subjects in doubt."""
    wanted = subject == "application"
    return [each for each in view["problems"] if each["application"] == wanted or each["severity"] == "stale"]


def application_headline(view: Document) -> str:
    """Return a text such as `application blocked; cluster healthy`; empty unless the application has a problem."""
    return str(view["headline"]) if view["application_health"] in {"degraded", "critical"} else ""


def narrowed(view: Document, subject: Subject | None) -> Document:
    """Return the view with the verdict and the problems of one subject. That verdict can be `unknown`."""
    if subject is None:
        return view
    verdict = view[f"{subject}_health"]
    if subject == "application" and (verdict == "stale" or not view["quorum"]):
        verdict = "unknown"  # the lost quorum is an alarm of the cluster
    return {**view, "verdict": verdict, "problems": problems_of(view, subject)}


def why_unknown(view: Document) -> str:
    return str(view["application_unknown"] or f"the status of {view['node']} is stale")
