"""Read from many nodes at once, within a deadline and within the open-file limit."""

import resource
import ssl
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import lru_cache, partial
from http import HTTPStatus
from pathlib import Path
from queue import Empty, SimpleQueue
from threading import Lock, Semaphore
from typing import TypeVar

from appliance.background import in_background
from appliance.cli.client.api import READ_LIMIT_S, Document
from appliance.cli.client.http import NoAnswerError, call, tls_context
from appliance.cli.client.target import Endpoint
from appliance.cli.term.exits import Code, CommandError

T = TypeVar("T")
Parser = Callable[[Document, Endpoint], T]

TIMEOUT_S = READ_LIMIT_S
"""For all URLs of a cluster together, from the name lookup to the last byte."""
_HEAD_START_S = 0.5
_MAX_REQUESTS = 1024
_SPARE_FILES = 32
_MALFORMED = (LookupError, TypeError, ValueError, AttributeError, ArithmeticError, RecursionError, OSError)


class FleetClient:
    def __init__(self) -> None:
        self._slots = Semaphore(_request_limit())
        self._loading = Lock()

    def answers(self, endpoints: Sequence[Endpoint], path: str, parse: Parser[T]) -> Iterator[T]:
        """Yield the usable responses as they arrive. Raise CommandError with each URL's cause if there is none.

        The next URL is tried as soon as one is slow, so that a hung node does not use up the time of the others.
        """
        tls = {endpoint: self._tls(endpoint) for endpoint in endpoints}
        waiting, running = list(tls), dict[Future[T], Endpoint]()
        failures = dict.fromkeys(waiting, CommandError(Code.UNREACHABLE, "timed out"))
        finished = SimpleQueue[Future[T]]()
        left_s, head_start_s = TIMEOUT_S, min(_HEAD_START_S, TIMEOUT_S / 2 / len(waiting))
        while (waiting or running) and left_s > 0:
            if waiting:
                endpoint = waiting.pop(0)
                self._slots.acquire()  # this wait is not the cluster's fault, so it does not count
                request = in_background(partial(self._get, endpoint, tls[endpoint], path, left_s, parse))
                running[request] = endpoint
                request.add_done_callback(finished.put)
            started_s = time.monotonic()
            with suppress(Empty):
                request = finished.get(timeout=head_start_s if waiting else left_s)
                endpoint = running.pop(request)
                try:
                    yield request.result()
                    del failures[endpoint]
                except CommandError as error:
                    failures[endpoint] = error
            left_s -= time.monotonic() - started_s
        if len(failures) == len(tls):
            denied = all(error.code is Code.NOT_ALLOWED for error in failures.values())
            causes = "; ".join(f"{endpoint.url}: {error}" for endpoint, error in failures.items())
            raise CommandError(Code.NOT_ALLOWED if denied else Code.UNREACHABLE, causes)

    def _get(self, endpoint: Endpoint, tls: ssl.SSLContext | None, path: str, limit_s: float, parse: Parser[T]) -> T:
        try:
            answer = call(endpoint, "GET", path, limit_s, tls=tls, deadline_s=time.monotonic() + limit_s)
            if answer.status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
                why = "the token was refused" if endpoint.token else "a token is required"
                raise CommandError(Code.NOT_ALLOWED, why)
            if not answer.ok:
                raise CommandError(Code.UNREACHABLE, f"HTTP {answer.status} {answer.text('detail')[:200]}")
            return parse(answer.body, endpoint)
        except NoAnswerError as error:
            raise CommandError(Code.UNREACHABLE, _cause(error)) from None
        except _MALFORMED as error:
            raise CommandError(Code.UNREACHABLE, f"malformed response ({error!r:.100})") from None
        finally:
            self._slots.release()

    def _tls(self, endpoint: Endpoint) -> ssl.SSLContext | None:
        if endpoint.url.lower().startswith("http://"):
            return None
        changed_ns = 0
        with suppress(OSError):  # tls_context reports it
            changed_ns = Path(endpoint.ca).stat().st_ctime_ns if endpoint.ca else 0
        with self._loading:
            return _shared_tls(endpoint.ca, changed_ns)


def _cause(error: NoAnswerError) -> str:
    if isinstance(error.__cause__, ssl.SSLCertVerificationError):
        return f"certificate verify failed: {error.__cause__.verify_message}; check the context's ca and URL"
    return "timed out" if isinstance(error.__cause__, TimeoutError) else str(error)[:200]


@lru_cache(maxsize=_MAX_REQUESTS)
def _shared_tls(ca: str, _changed_ns: int) -> ssl.SSLContext:
    """Load each version of a CA file once. Loading the system's CAs costs far more than a request."""
    return tls_context(ca)


def _request_limit() -> int:
    """Raise the soft limit on open files if needed, and return how many requests can be open at once."""
    wanted = _MAX_REQUESTS + _SPARE_FILES
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    soft, hard = (wanted if limit == resource.RLIM_INFINITY else min(limit, wanted) for limit in limits)
    if soft < hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, limits[1]))
    return max(1, hard - _SPARE_FILES)
