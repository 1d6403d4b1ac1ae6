"""Shared parts of the `/api/v1` routes: the dispatcher, common parameters and JSON responses."""

from typing import Annotated, Literal

from fastapi import Depends, Header, Query, Request
from fastapi.security import HTTPBearer
from starlette.responses import JSONResponse

from appliance.api.http.auth import Requester, sees_secrets
from appliance.api.http.dispatcher import KEY_PATTERN, Dispatcher, new_id
from appliance.api.http.problem import Mistake, ProblemError, problem
from appliance.api.v1.schemas import Body, ConfigView
from appliance.cluster.config_parsers import LONGEST_S, ConfigError, typed_duration_s
from appliance.cluster.json_values import to_json
from appliance.cluster.records import Config
from appliance.cluster.redaction import hidden_setting
from appliance.cluster.spelling import duration_text
from appliance.frozen import frozen, replace
from appliance.ha.admission.idempotency import digest_of
from appliance.ha.leader.operator_request import OperatorRequest
from appliance.ha.model import requests

WAIT_LIMIT_S = 300.0
TOKEN = Depends(HTTPBearer(auto_error=False))
"""The middleware checks the token; this dependency only declares it in the schema."""


def _dispatcher(request: Request) -> Dispatcher:
    dispatcher = request.app.state.dispatcher
    assert isinstance(dispatcher, Dispatcher)
    return dispatcher


def parse_duration_s(field: str, text: str, longest_s: float = LONGEST_S) -> float:
    try:
        seconds = typed_duration_s(field, text)
    except ConfigError as error:
        raise ProblemError(problem(422, "request.invalid", str(error))) from None
    if not 0 < seconds <= longest_s:
        detail = f"{field}: must be above 0s and at most {duration_text(longest_s)}"
        raise ProblemError(problem(422, "request.invalid", detail))
    return seconds


def _wait_s(wait: Annotated[str, Query(description="How long to wait for completion, such as `30s`.")] = "0s") -> float:
    try:
        return min(typed_duration_s("wait", wait), WAIT_LIMIT_S)
    except ConfigError as error:
        mistake = Mistake("query wait", str(error))
        raise ProblemError(problem(422, "request.invalid", str(error), errors=[mistake])) from None


AtDesk = Annotated[Dispatcher, Depends(_dispatcher)]


_Consistency = Annotated[
    Literal["local", "linearizable"],
    Query(description="`linearizable` contacts the Raft leader, so that the response includes all earlier changes."),
]


async def fresh_enough(dispatcher: AtDesk, consistency: _Consistency = "local") -> None:
    """Raise ProblemError 503 if a linearizable read cannot be confirmed as current."""
    if consistency == "linearizable" and (problem_there := await dispatcher.caught_up()):
        raise ProblemError(
            problem(503, "quorum.none", problem_there, hint="use `consistency=local` to read the last known state")
        )


WaitS = Annotated[float, Depends(_wait_s)]

_KEY = Header(pattern=KEY_PATTERN, description="Used as the operation ID.")


@frozen
class Submission:
    """The parameters common to all change requests."""

    dispatcher: Dispatcher
    requester: Requester
    id: str
    wait_s: float
    dry_run: bool
    given: object = None

    def as_given(self, *given: object) -> "Submission":
        """Compare a retry by these values, if the request also depends on the clock, the state or chance."""
        return replace(
            self, given=[e.model_dump(mode="json", exclude_defaults=True) if isinstance(e, Body) else e for e in given]
        )

    def for_(self, request: requests.Request, reason: str = "") -> OperatorRequest:
        identity, digest = self.requester, digest_of(self.given or request, reason)
        return OperatorRequest(self.id, identity.name, request, reason, self.dry_run, identity.right, digest)


def _submission(
    request: Request,
    dispatcher: AtDesk,
    wait_s: WaitS,
    idempotency_key: Annotated[str | None, _KEY] = None,
    *,
    dry_run: Annotated[bool, Query(description="Run the checks without changing anything.")] = False,
) -> Submission:
    return Submission(dispatcher, request.state.requester, idempotency_key or new_id(), wait_s, dry_run)


Submitted = Annotated[Submission, Depends(_submission)]


async def _sees_secrets(request: Request) -> bool:
    return sees_secrets(request.state.requester)


SeesSecrets = Annotated[bool, Depends(_sees_secrets)]


def config_answer(dispatcher: Dispatcher, status: int = 200, *, secrets: bool) -> JSONResponse:
    held = dispatcher.gateway.snapshot().state.config
    return answer(config_view(held, secrets=secrets), status, {"etag": f'"{held.version}"'})


def config_view(config: Config, *, secrets: bool) -> ConfigView:
    document = config.document if secrets else hidden_setting("", config.document)
    return ConfigView(config.version, document, config.at, config.requester, config.reason)


def answer(value: object, status: int = 200, headers: dict[str, str] | None = None) -> JSONResponse:
    return JSONResponse(to_json(value), status, headers=headers)
