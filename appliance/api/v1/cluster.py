"""`/api/v1` routes for bootstrap, membership, configuration and Raft leadership.

The middleware has already authenticated the request.
"""

from datetime import UTC, datetime, timedelta
from typing import Annotated, Any

from fastapi import Header, Query
from starlette.responses import JSONResponse

from appliance.api.http.auth import sees_secrets
from appliance.api.http.dispatcher import SEEN_LIMIT_S
from appliance.api.http.problem import Problem, ProblemError, problem
from appliance.api.v1.dependencies import TOKEN, Submission, Submitted, answer, config_answer, parse_duration_s
from appliance.api.v1.router import Router
from appliance.api.v1.schemas import (
    BootstrapBody,
    Bootstrapping,
    ConfigView,
    DryRun,
    InviteBody,
    Invited,
    RemovalBody,
    Removed,
    TransferBody,
    Transferred,
)
from appliance.api.v1.submission import accepted, responses
from appliance.cluster.config_input import unwrapped
from appliance.cluster.records import Right
from appliance.frozen import replace
from appliance.ha.leader.operator_request import InviteRequest
from appliance.ha.leader.repeats import REPEATED
from appliance.ha.model import requests

_BOOTSTRAPPED = responses(
    (200, Bootstrapping | DryRun, "The primary accepted writes within `wait`, or a dry run passed all checks."),
    (202, Bootstrapping, "Accepted. Poll the URL in `Location`."),
)
_INVITED = responses(
    (200, DryRun, "The result of a dry run."), (201, Invited, "The join token. It is shown only once.")
)
_REMOVED = responses((200, Removed | DryRun, "The member was removed, or a dry run passed all checks."))

_TRANSFERRED = responses(
    (200, Transferred | DryRun, "Raft leadership was transferred, or a dry run passed all checks.")
)

_CONFIGURED = responses(
    (200, ConfigView | DryRun, "The new configuration, or a dry run that passed all checks."),
    (202, ConfigView, "The change is committed but not yet applied on this node. The body is the old version."),
    (412, Problem, "`config.version`: the configuration has changed since that version. Nothing was changed."),
    (428, Problem, "`config.if_match`: the `If-Match` header is missing or invalid."),
)

_IfMatch = Annotated[
    str, Header(description='The ETag from `GET /api/v1/config`, such as `"7"`, or `*` for any version.')
]
_Reason = Annotated[str, Query(max_length=1000, description="Recorded in the configuration history.")]
_BOOTSTRAP_NOTES = frozenset({"restore.last_commit", "restore.config", "restore.passwords", "tune.hosts"})

router = Router(prefix="/api/v1", dependencies=[TOKEN])


@router.post("/bootstrap", status_code=202, response_model=None, responses=_BOOTSTRAPPED)
async def bootstrap(submission: Submitted, body: BootstrapBody = BootstrapBody()) -> JSONResponse:
    """Initialize the cluster. Call this once, on any node."""
    dispatcher, request = submission.dispatcher, requests.Bootstrap(standby_of=body.standby_of)
    if (source := body.from_backup) is not None:
        request = replace(request, stanza=source.stanza, target=source.target.value(), allow_damage=source.allow_damage)
        request = replace(request, with_config=source.with_config, keep_passwords=source.keep_passwords)
        if source.repo_target_time is not None:
            request = replace(request, repository_time_s=int(source.repo_target_time.timestamp()))
    reply = await accepted(dispatcher, submission.for_(request, body.reason))
    if submission.dry_run:
        return answer(DryRun(reply.message, reply.checks))
    done = await dispatcher.initialised(submission.id, submission.wait_s)
    failed = dispatcher.gateway.snapshot().state.failed_bootstrap
    if failed is not None and failed.operation == submission.id:
        detail = f"the bootstrap failed on {failed.node}: {failed.reason}"
        raise ProblemError(problem(409, "bootstrap.failed", detail, hint="no data was kept; fix the cause and retry"))
    headers = {"location": "/api/v1/cluster"}
    notes = (check.detail for check in reply.checks if check.code in _BOOTSTRAP_NOTES)
    message = "; ".join(notes) or reply.message
    return answer(Bootstrapping(submission.id, done, message), 200 if done else 202, headers)


@router.post("/members", status_code=201, response_model=None, responses=_INVITED)
async def invite(submission: Submitted, body: InviteBody) -> JSONResponse:
    """Create a join token that lets one node join the cluster."""
    valid_for_s = parse_duration_s("valid_for", body.valid_for)
    if (scope := submission.requester.right) is not Right.ADMIN:
        detail = f"permission denied: the token has scope {scope}, but this request needs scope {Right.ADMIN}"
        raise ProblemError(problem(403, "access.right", detail))
    if submission.dry_run:
        return answer(DryRun(f"a join token for {body.name} would be created", ()))
    expires_at = datetime.now(UTC) + timedelta(seconds=valid_for_s)
    reply = await accepted(
        submission.dispatcher,
        InviteRequest(submission.id, submission.requester.name, body.name, body.role, valid_for_s),
    )
    return answer(Invited(body.name, body.role, reply.message, expires_at.isoformat(timespec="seconds")), 201)


@router.patch("/config", response_model=None, responses=_CONFIGURED)
async def configure(
    submission: Submitted, patch: dict[str, Any], if_match: _IfMatch = "", reason: _Reason = ""
) -> JSONResponse:
    """Change the cluster configuration with a JSON merge patch (RFC 7386). `null` resets a setting."""
    return await _configure(submission, requests.Configure(unwrapped(patch), _expected(if_match)), reason)


@router.put("/config", response_model=None, responses=_CONFIGURED)
async def replace_config(
    submission: Submitted, document: dict[str, Any], if_match: _IfMatch = "", reason: _Reason = ""
) -> JSONResponse:
    """Replace the cluster configuration. Omitted settings return to their defaults."""
    return await _configure(
        submission, requests.Configure(unwrapped(document), _expected(if_match), whole=True), reason
    )


async def _configure(submission: Submission, request: requests.Configure, reason: str) -> JSONResponse:
    held = submission.dispatcher.gateway.snapshot().state.config.version
    try:
        reply = await accepted(submission.dispatcher, submission.for_(request, reason))
    except ProblemError as error:
        if error.problem.code != "config.version":
            raise
        detail, hint = error.problem.detail, "review the current configuration, then retry"
        raise ProblemError(problem(412, "config.version", detail, hint=hint)) from None
    if submission.dry_run:
        return answer(DryRun(reply.message, reply.checks))
    based_on = held if request.version is None else request.version
    seen = reply.code == REPEATED or await submission.dispatcher.configured(based_on, SEEN_LIMIT_S)
    return config_answer(submission.dispatcher, 200 if seen else 202, secrets=sees_secrets(submission.requester))


def _expected(if_match: str) -> int | None:
    """Return the version in If-Match, or None for any version."""
    text = if_match.strip().strip('"')
    if text == "*":
        return None
    if not text.isdecimal() or len(text) > 9:
        detail = "the If-Match header must give the configuration version on which the change is based"
        hint = 'send the ETag from GET /api/v1/config, such as `If-Match: "7"`, or send `If-Match: *`'
        raise ProblemError(problem(428, "config.if_match", detail, hint=hint))
    return int(text)


@router.post("/raft/leader", response_model=None, responses=_TRANSFERRED)
async def transfer_leader(submission: Submitted, body: TransferBody = TransferBody()) -> JSONResponse:
    """Transfer Raft leadership to another voter. The primary does not change."""
    reply = await accepted(submission.dispatcher, submission.for_(requests.TransferRaft(body.to)))
    return answer(DryRun(reply.message, reply.checks) if submission.dry_run else Transferred(reply.message))


@router.post("/removals", response_model=None, responses=_REMOVED)
async def removal(submission: Submitted, body: RemovalBody) -> JSONResponse:
    """Remove a member permanently. The Raft leader then removes it from the Raft cluster."""
    wish = requests.Remove(body.member, body.force)
    reply = await accepted(submission.dispatcher, submission.for_(wish, body.reason))
    if submission.dry_run:
        return answer(DryRun(reply.message, reply.checks))
    return answer(Removed(body.member, f"{body.member} was removed from the cluster"))
