"""Forward operator requests to the Raft leader and track their results without blocking the event loop.

This module makes no decisions and never retries a request: an unknown outcome is reported as unknown.
"""

import asyncio
import secrets
from collections.abc import Callable, Mapping
from concurrent.futures import TimeoutError as FutureTimeoutError
from contextlib import suppress
from threading import Thread
from typing import TypeVar

from appliance.cluster.receipts import is_known
from appliance.cluster.records import Config, Operation, Right
from appliance.cluster.redaction import HIDDEN, hidden_message, hidden_values, restored
from appliance.frozen import replace
from appliance.ha.leader.operations import spec_of
from appliance.ha.leader.operator_request import InviteRequest, OperatorAnswer, OperatorRequest
from appliance.ha.leader.repeats import REPEATED, Repeats
from appliance.ha.model.requests import Configure, extra_wait_s
from appliance.status.cluster import ClusterView, cluster_view
from appliance.status.features import FeatureCalls
from appliance.status.gateway import Gateway
from appliance.status.snapshot import Logs, NodeSnapshot

KEY_PATTERN = r"^[A-Za-z0-9._:-]{1,128}$"
SUBMIT_LIMIT_S = 5.0
READ_LIMIT_S = 2.0
_MARGIN_S = 1.0
"""The gateway may slightly exceed its timeout."""
_POLL_S = 0.05
SEEN_LIMIT_S = 1.0
"""How long an accepted operation may take to be applied on this node too."""
REQUESTS_LIMIT = 8
"""The maximum number of concurrent requests. Each holds a thread until the Raft leader responds."""

T = TypeVar("T")


def new_id() -> str:
    return secrets.token_hex(8)


def find(snapshot: NodeSnapshot, operation: str) -> Operation | None:
    return next((o for o in snapshot.state.operations if o.id == operation), None)


class Dispatcher:
    def __init__(self, gateway: Gateway) -> None:
        self.gateway = gateway
        self.features = FeatureCalls()
        self._repeats = Repeats()
        self._in_flight = 0
        self.closed = False

    def close(self) -> None:
        """Release all clients that are waiting for an operation. The operations continue."""
        self.closed = True

    def cluster(self, *, secrets: bool = False) -> ClusterView:
        return cluster_view(self.gateway.snapshot(), self.gateway.now_s(), secrets=secrets, features=self.features)

    async def ask(self, request: OperatorRequest | InviteRequest) -> OperatorAnswer:
        """Forward one request to the Raft leader. Always returns within the submit timeout plus a margin."""
        if isinstance(request, InviteRequest):
            return await self._forward(request)
        state = self.gateway.snapshot().state
        spec = spec_of(request.wish.kind)
        if (unmet := spec.unmet(request.wish, request.right)) is not None:
            return OperatorAnswer("refused", request.id, unmet.code, unmet.detail)
        known = self._repeats.answer(state, request)
        if known is not None and not (known.outcome == "accepted" and spec.leaving_member(request.wish)):
            return known  # only the Raft leader waits for the end of a removal
        answer = await self._forward_with_secrets(request)
        if answer.code == REPEATED:
            await self.caught_up()
        return self._repeats.conclude(self.gateway.snapshot().state, request, answer)

    def knows(self, key: str) -> bool:
        """Return whether a request with this key was accepted. A retry of it may name a time that has passed."""
        return is_known(self.gateway.snapshot().state, key)

    async def _forward_with_secrets(self, request: OperatorRequest) -> OperatorAnswer:
        """Let a client change a configuration that it has read with hidden values, without losing or learning them."""
        if not isinstance(request.wish, Configure):
            return await self._forward(request)
        held = self.gateway.snapshot().state.config
        answer = await self._forward(replace(request, wish=_with_real_values(request.wish, held)))
        return answer if request.right.includes(Right.ADMIN) else _without_real_values(answer, held.document)

    async def _forward(self, request: OperatorRequest | InviteRequest) -> OperatorAnswer:
        if self._in_flight >= REQUESTS_LIMIT:
            message = f"this node is already processing {REQUESTS_LIMIT} requests"
            return OperatorAnswer("refused", request.id, "api.busy", message, "retry later, or use another node")
        loop = asyncio.get_running_loop()
        answered: asyncio.Future[OperatorAnswer] = loop.create_future()
        self._in_flight += 1

        def hand_over(answer: OperatorAnswer) -> None:
            # Decrement here, not when the wait ends, so that a thread stuck in the gateway still counts.
            self._in_flight -= 1
            if not answered.done():
                answered.set_result(answer)

        def work() -> None:
            answer = _submit(self.gateway, request)
            with suppress(RuntimeError):  # the API has stopped, so no client is waiting
                loop.call_soon_threadsafe(hand_over, answer)

        # Use a thread because submit may block, and a daemon so that a stuck one cannot delay the exit.
        Thread(target=work, name=f"api-request-{request.id}", daemon=True).start()
        done, _ = await asyncio.wait({answered}, timeout=_limit_s(request) + 2 * _MARGIN_S)
        return answered.result() if done else _no_answer(request)

    async def logs(self, after: str) -> Logs:
        return await asyncio.wrap_future(self.gateway.logs(after, READ_LIMIT_S))

    async def caught_up(self) -> str:
        """Wait until this node is up to date. Return "", or the reason why that could not be confirmed."""
        return await asyncio.wrap_future(self.gateway.catch_up(READ_LIMIT_S))

    async def follow(self, operation: str, limit_s: float) -> Operation | None:
        """Return the operation once it has ended or the timeout expires, or None if this node does not know it."""
        return await self._until(lambda: self._ended(operation), limit_s) or find(self.gateway.snapshot(), operation)

    async def follow_progress(self, operation: str, limit_s: float) -> Operation | None:
        """Like `follow`, but the timeout counts from the members' last progress."""
        left_s = limit_s
        while (found := await self.follow(operation, left_s)) is not None and not found.phase.ended:
            idle_s = self.gateway.snapshot().progress.idle_s(self.gateway.now_s())
            if (left_s := limit_s - min(idle_s.values(), default=limit_s)) <= 0:
                break
        return found

    async def seen(self, operation: str, limit_s: float) -> Operation | None:
        """Wait until this node has applied the start of an operation that the Raft leader has accepted."""
        return await self._until(lambda: find(self.gateway.snapshot(), operation), limit_s)

    async def initialised(self, bootstrap: str, limit_s: float) -> bool:
        """Wait until the cluster is initialized and its primary accepts writes, or this bootstrap has failed."""
        return await self._until(lambda: self._bootstrapped(bootstrap), limit_s) or False

    async def configured(self, version: int, limit_s: float) -> bool:
        """Wait until this node has applied a cluster configuration newer than `version`."""
        newer = lambda: self.gateway.snapshot().state.config.version > version or None  # noqa: E731
        return await self._until(newer, limit_s) or False

    def _ended(self, operation: str) -> Operation | None:
        found = find(self.gateway.snapshot(), operation)
        return found if found is not None and found.phase.ended else None

    def _bootstrapped(self, operation: str) -> bool | None:
        state = self.gateway.snapshot().state
        if state.failed_bootstrap is not None and state.failed_bootstrap.operation == operation:
            return False
        return (state.initialised and state.appointment is not None and state.appointment.opened) or None

    async def _until(self, poll: Callable[[], T | None], limit_s: float) -> T | None:
        # Polling the snapshot is cheaper than having the control loop wake the event loop.
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + limit_s
        while (found := poll()) is None and not self.closed and loop.time() < deadline_s:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)
        return found


def _limit_s(request: OperatorRequest | InviteRequest) -> float:
    return SUBMIT_LIMIT_S + (extra_wait_s(request.wish) if isinstance(request, OperatorRequest) else 0.0)


def _submit(gateway: Gateway, request: OperatorRequest | InviteRequest) -> OperatorAnswer:
    try:
        return gateway.submit(request, _limit_s(request)).result(_limit_s(request) + _MARGIN_S)
    except FutureTimeoutError:
        return _no_answer(request)
    except Exception as error:  # noqa: BLE001  # the request may have been sent despite the error
        return OperatorAnswer("unknown", request.id, "outcome.unknown", f"{type(error).__name__}: {error}")


def _no_answer(request: OperatorRequest | InviteRequest) -> OperatorAnswer:
    message = f"no response from the Raft leader within {_limit_s(request):g} s"
    return OperatorAnswer("unknown", request.id, "outcome.unknown", message)


def _with_real_values(request: Configure, held: Config) -> Configure:
    """Fill in the placeholders from `held`, and require that version, so that no newer secret is overwritten."""
    patch = restored(request.patch, held.document)
    if patch == request.patch or request.version not in {None, held.version}:
        return request
    return replace(request, patch=patch, version=held.version)


def _without_real_values(answer: OperatorAnswer, document: Mapping[str, object]) -> OperatorAnswer:
    """Hide the secrets of `document` that a refusal quotes."""
    quoted = [form for value in hidden_values(document) for form in (repr(value), f'"{value}"')]

    def hidden(text: str) -> str:
        for form in quoted:
            text = text.replace(form, HIDDEN)
        return hidden_message(text)

    checks = tuple(replace(check, detail=hidden(check.detail)) for check in answer.checks)
    return replace(answer, message=hidden(answer.message), hint=hidden(answer.hint), checks=checks)
