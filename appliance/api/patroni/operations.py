"""Translate Patroni's write routes to our requests, with Patroni's plain text responses and status codes.

As in Patroni, `/restart`, `/reload` and `/reinitialize` act on the node that receives the request.
"""

import asyncio
import json
import re
from collections.abc import Awaitable, Callable, Mapping
from datetime import UTC, datetime
from functools import partial
from typing import TypeGuard

from appliance.api.http.auth import Requester, sees_secrets
from appliance.api.http.body import NAME_LIMIT, read_body
from appliance.api.http.dispatcher import KEY_PATTERN, Dispatcher, new_id
from appliance.api.patroni.documents import config_document
from appliance.cluster.config_parsers import ConfigError, typed_duration_s
from appliance.cluster.records import Operation, OperationKind, Phase, RestartWish
from appliance.cluster.spelling import truth
from appliance.frozen import frozen, replace
from appliance.ha.admission.idempotency import digest_of
from appliance.ha.leader.operations import spec_of
from appliance.ha.leader.operator_request import OperatorAnswer, OperatorRequest
from appliance.ha.leader.repeats import MISMATCH, REPEATED
from appliance.ha.model.requests import (
    Cancel,
    Configure,
    Failover,
    Pause,
    Reinit,
    Request,
    Restart,
    Resume,
    Switchover,
)
from appliance.input import InputError
from appliance.input.times import TIME_RANGE, is_possible

RESULT_LIMIT_S = 20.0
"""Patroni's 2 x max(10, loop_wait)."""
RESTART_LIMIT_S = 300.0

_PHRASES = {
    "cluster.primary_name": "leader name does not match",
    "member.unknown": "candidate does not exists",
}
"""Patroni's exact phrases, including its spelling, because clients match them."""
_BAD_TIME = "Unable to parse scheduled timestamp. It should be in an unambiguous format, e.g. ISO 8601"
_ROLES = {"primary": "primary", "master": "primary", "replica": "standby", "standby_leader": "standby_leader"}
_RESTART_KEYS = frozenset({"role", "postgres_version", "timeout", "restart_pending", "schedule"})
_GIVE_WAY = frozenset({OperationKind.RESTART, OperationKind.RELOAD})
_VERSION = re.compile(r"([1-9][0-9]?)(?:\.([0-9]{1,2}))?(?:\.([0-9]{1,2}))?")

Body = Mapping[str, object]


@frozen
class Text:
    status: int
    body: str
    json: bool = False


class _Refused(Exception):  # noqa: N818  # a response that ends the request
    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.text = Text(status, message)


@frozen
class Caller:
    dispatcher: Dispatcher
    requester: Requester
    route: str
    key: str = ""
    given: Body | None = None
    """compared in a retry instead of the request, if that depends on the state"""

    @property
    def retries(self) -> bool:
        return self.dispatcher.knows(self.key)

    async def ask(self, request: Request) -> tuple[str, OperatorAnswer]:
        """Submit a request. Return the operation ID and the Raft leader's response."""
        identity, name, reason = self.requester, self.key or new_id(), f"Patroni's {self.route}"
        digest = digest_of(self.given or request, reason)
        reply = await self.dispatcher.ask(
            OperatorRequest(name, identity.name, request, reason, False, identity.right, digest)
        )
        if reply.code == MISMATCH:
            raise _Refused(422, f"{reply.message}; {reply.hint}")
        return name, reply


async def _switchover(caller: Caller, body: Body) -> Text:
    leader, candidate = _names(body)
    if not leader:
        raise _Refused(400, "Switchover could be performed only from a specific leader")
    site = "" if candidate else body.get("site") or ""
    if not _may_be_a_name(site):
        raise _Refused(400, "site must be the name of a zone")
    return await _move(caller, leader, candidate, _moment(caller, body.get("scheduled_at")), site)


async def _failover(caller: Caller, body: Body) -> Text:
    """Handle `/failover`. As in Patroni, a request that names the leader is a switchover."""
    leader, candidate = _names(body)
    if not candidate:
        raise _Refused(400, "Failover could be performed only to a specific candidate")
    if body.get("scheduled_at"):
        raise _Refused(400, "Failover can't be scheduled")
    return await _move(caller, leader, candidate, None)


async def _move(caller: Caller, leader: str, candidate: str, due_unix_s: float | None, zone: str = "") -> Text:
    """Submit a switchover or failover and wait for its result or the timeout, as Patroni does."""
    if leader and leader == candidate:
        raise _Refused(400, "Switchover target and source are the same")
    kind, verb = ("switchover", "switched") if leader else ("failover", "failed")
    request: Request = Switchover(candidate, leader, due_unix_s, zone=zone) if leader else Failover(candidate)
    operation, reply = await caller.ask(request)
    if reply.outcome != "accepted":
        raise _not_accepted(kind, reply)
    if due_unix_s is not None:
        return Text(202, "Switchover scheduled")
    ended = await caller.dispatcher.follow_progress(operation, RESULT_LIMIT_S)
    if ended is None or not ended.phase.ended:
        return Text(503, f"{kind.capitalize()} status unknown")
    if ended.phase is not Phase.DONE:
        return Text(503, f"{kind.capitalize()} failed: {ended.message}")
    primary = (
        (reply.code == REPEATED and ended.target) or caller.dispatcher.gateway.snapshot().state.leader or ended.target
    )
    if candidate and primary != candidate:
        return Text(200, f'{verb.capitalize()} over to "{primary}" instead of "{candidate}"')
    return Text(200, f'Successfully {verb} over to "{primary}"')


async def _restart(caller: Caller, body: Body) -> Text:
    unknown = sorted(body.keys() - _RESTART_KEYS)
    if unknown:
        raise _Refused(400, f"Unknown filter for the scheduled restart: {unknown[0]}")
    if body.get("schedule") == "":  # a script with an unset variable would restart at once
        raise _Refused(422, _BAD_TIME)
    snapshot = caller.dispatcher.gateway.snapshot()
    due_unix_s = _moment(caller, body.get("schedule"))
    schedules = due_unix_s is not None and not caller.retries
    if schedules and snapshot.state.pause is not None:
        raise _Refused(500, "Can't schedule restart in the paused state")
    if schedules and _scheduled(snapshot.state.operations, OperationKind.RESTART, snapshot.node):
        raise _Refused(409, "Another restart is already scheduled")
    whose = RestartWish(
        members=(snapshot.node,),
        role=_role(body.get("role")),
        pending="restart_pending" in body,
        below_version=_version(body.get("postgres_version")),
        timeout_s=_timeout_s(body.get("timeout")),
    )
    operation, reply = await caller.ask(Restart(whose, due_unix_s))
    if reply.outcome != "accepted":
        raise _Refused(503, f"restart is not possible: {reply.message}")
    if due_unix_s is not None:
        return Text(202, "Restart scheduled")
    ended = await caller.dispatcher.follow_progress(operation, RESTART_LIMIT_S)
    done = ended is not None and ended.phase is Phase.DONE
    return Text(200, "restarted successfully") if done else Text(503, f"restart failed: {ended and ended.message}")


async def _reload(caller: Caller, _body: Body) -> Text:
    """Wait for the result, unlike Patroni. This node refuses some files that Patroni accepts, and must say so."""
    reload: Callable[..., Request] = (await asyncio.to_thread(spec_of, "reload")).request_type
    operation, reply = await caller.ask(reload(RestartWish(members=(caller.dispatcher.gateway.snapshot().node,))))
    if reply.outcome != "accepted":
        return Text(503, reply.message)
    ended = await caller.dispatcher.follow_progress(operation, RESULT_LIMIT_S)
    if ended is None or not ended.phase.ended:
        return Text(503, f"reload status unknown; operation {operation}")
    if ended.phase is not Phase.DONE:
        return Text(503, f"reload failed: {ended.message}")
    return Text(202, "reload scheduled")


async def _reinitialize(caller: Caller, body: Body) -> Text:
    snapshot = caller.dispatcher.gateway.snapshot()
    source = snapshot.state.leader if _is_on(body, "from_leader") or _is_on(body, "from-leader") else None
    if _is_on(body, "force") and snapshot.state.primary not in {None, snapshot.node} and not caller.retries:
        await _cancel_own_operations(replace(caller, key=""))
    caller = replace(caller, given={snapshot.node: body})
    _, reply = await caller.ask(Reinit(snapshot.node, source or ""))
    return Text(200, "reinitialize started") if reply.outcome == "accepted" else Text(503, reply.message)


async def _cancel_own_operations(caller: Caller) -> None:
    """Cancel a restart or reload of this member alone.

    A reinitialization is left alone: cancelling it would not stop its base backup, so a new one would still be refused.
    """
    snapshot = caller.dispatcher.gateway.snapshot()
    for operation in snapshot.state.under_way:
        if operation.kind in _GIVE_WAY and {step.member for step in operation.steps} == {snapshot.node}:
            await caller.ask(Cancel(operation.id))


async def _put_config(caller: Caller, body: Body) -> Text:
    if not body:  # as in Patroni
        raise _Refused(400, "an empty object would reset the whole configuration; send the settings to keep")
    return await _configure(caller, body, whole=True)


async def _configure(caller: Caller, body: Body, *, whole: bool) -> Text:
    """Change the configuration, then pause or resume. `pause` is a setting in Patroni but a request here."""
    dispatcher, settings = caller.dispatcher, {key: value for key, value in body.items() if key != "pause"}
    if not isinstance(body.get("pause"), bool | None):
        raise _Refused(400, "pause must be true, false or null")
    caller = replace(caller, given=body)
    if whole or settings or "pause" not in body:
        _expect_taken((await caller.ask(Configure(settings, whole=whole)))[1])
        await dispatcher.caught_up()
        caller = replace(caller, key=caller.key and f"{caller.key}/pause")
    wanted, paused = bool(body.get("pause")), dispatcher.gateway.snapshot().state.pause is not None
    # Writing back an unchanged document must not remove the expiry time of a pause.
    if (wanted != paused) if whole else ("pause" in body):
        _expect_taken((await caller.ask(Pause() if wanted else Resume()))[1])
        await dispatcher.caught_up()
    document = config_document(dispatcher.gateway.snapshot().state, secrets=sees_secrets(caller.requester))
    return Text(200, json.dumps(document), json=True)


def _expect_taken(reply: OperatorAnswer) -> None:
    if reply.outcome != "accepted" and reply.code != "cluster.not_paused":
        status = {"config.version": 409, "access.right": 403}.get(reply.code, 400)
        raise _Refused(status if reply.outcome == "refused" else 503, reply.message)


async def _delete_switchover(caller: Caller, _body: Body) -> Text:
    return await _delete(
        caller, OperationKind.SWITCHOVER, "", "scheduled switchover deleted", "no switchover is scheduled"
    )


async def _delete_restart(caller: Caller, _body: Body) -> Text:
    node = caller.dispatcher.gateway.snapshot().node
    return await _delete(caller, OperationKind.RESTART, node, "scheduled restart deleted", "no restarts are scheduled")


async def _delete(caller: Caller, kind: OperationKind, node: str, done: str, nothing: str) -> Text:
    found = _scheduled(caller.dispatcher.gateway.snapshot().state.operations, kind, node)
    names, caller = [""] if caller.retries else [each.id for each in found], replace(caller, given={"node": node})
    if not names:
        return Text(404, nothing)
    for name in names:  # the key is used up by the last one, so that a retry finds the rest
        _, reply = await (caller if name == names[-1] else replace(caller, key="")).ask(Cancel(name))
        if reply.outcome != "accepted":
            return Text(409, reply.message)
    return Text(200, done)


Handler = Callable[[Caller, Body], Awaitable[Text]]
ROUTES: Mapping[tuple[str, str], Handler] = {
    ("POST", "switchover"): _switchover,
    ("DELETE", "switchover"): _delete_switchover,
    ("POST", "failover"): _failover,
    ("POST", "restart"): _restart,
    ("DELETE", "restart"): _delete_restart,
    ("POST", "reload"): _reload,
    ("POST", "reinitialize"): _reinitialize,
    ("PATCH", "config"): partial(_configure, whole=False),
    ("PUT", "config"): _put_config,
}
WITHOUT_A_BODY = frozenset({"restart", "reload", "reinitialize"})
"""Routes whose body is optional. Patroni requires a Content-Length for all others."""


async def manual(dispatcher: Dispatcher, method: str, name: str, raw: bytes, requester: Requester, key: str) -> Text:
    """Handle a request for one of ROUTES. Patroni ignores an idempotency key, so no key is refused for its form."""
    key = key if not key or re.fullmatch(KEY_PATTERN, key) else digest_of(key)
    try:
        body = _object(raw) if raw or (method != "DELETE" and name not in WITHOUT_A_BODY) else {}
        return await ROUTES[method, name](Caller(dispatcher, requester, f"{method} /{name}", key), body)
    except _Refused as refused:
        return refused.text


def _object(raw: bytes) -> Body:
    try:
        body = read_body(raw)
    except InputError as error:
        raise _Refused(400, f"the request body is not valid JSON: {error}") from None
    if not isinstance(body, dict):
        raise _Refused(400, "the request body is not a JSON object")
    return body


def _is_on(body: Body, name: str) -> bool:
    return truth(body.get(name)) is True


def _names(body: Body) -> tuple[str, str]:
    leader, candidate = body.get("leader") or "", body.get("candidate") or body.get("member") or ""
    if not _may_be_a_name(leader) or not _may_be_a_name(candidate):
        raise _Refused(400, "leader and candidate must be member names")
    return leader, candidate


def _may_be_a_name(value: object) -> TypeGuard[str]:
    return isinstance(value, str) and len(value) <= NAME_LIMIT


def _moment(caller: Caller, value: object) -> float | None:
    """Parse a scheduled time as Unix time. None means immediately."""
    if not value:
        return None
    try:
        found = datetime.fromisoformat(str(value))
    except ValueError:
        raise _Refused(422, _BAD_TIME) from None
    if found.tzinfo is None:
        raise _Refused(400, "Timezone information is mandatory for the scheduled timestamp")
    if found < datetime.now(UTC) and not caller.retries:
        raise _Refused(422, "Cannot schedule an event in the past")
    if not is_possible(found):
        raise _Refused(422, f"Cannot schedule this event: {TIME_RANGE}")
    return found.timestamp()


def _role(value: object) -> str:
    if value is None:
        return ""
    if str(value) not in _ROLES:
        raise _Refused(400, "PostgreSQL role should be either primary, replica, or standby_leader")
    return _ROLES[str(value)]


def _version(value: object) -> int:
    if value is None:
        return 0
    found = _VERSION.fullmatch(str(value))
    if found is None:
        raise _Refused(400, "PostgreSQL version should be in the first.major.minor format")
    return int(found[1]) * 10000 + int(found[2] or 0)


def _timeout_s(value: object) -> float:
    try:
        return 0.0 if value is None else typed_duration_s("timeout", value)
    except ConfigError:
        raise _Refused(400, "Timeout should be a positive number of seconds") from None


def _scheduled(operations: tuple[Operation, ...], kind: OperationKind, node: str) -> list[Operation]:
    """Return the scheduled operations of a kind. With `node`, return only those for exactly that node."""
    later = [o for o in operations if o.phase is Phase.SCHEDULED and o.kind is kind]
    return [o for o in later if not node or (o.wish is not None and o.wish.members == (node,))]


def _not_accepted(kind: str, reply: OperatorAnswer) -> _Refused:
    match reply.outcome:
        case "unknown":
            return _Refused(503, f"{kind.capitalize()} status unknown: {reply.message}; operation {reply.id}")
        case "no_quorum":
            return _Refused(503, f"{kind} is not possible: {reply.message or 'no quorum'}")
        case _:
            phrase = _PHRASES.get(reply.code, f"{kind} is not possible")
            return _Refused(412, ": ".join(part for part in (phrase, reply.message, reply.hint) if part))
