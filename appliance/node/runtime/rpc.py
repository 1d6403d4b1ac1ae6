"""Messages between nodes outside the Raft log: reports with lease renewals, operator requests and credentials.

They are JSON, encoded with the cluster codec. An invalid message always raises `MessageError`.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from functools import lru_cache
from typing import Any, get_args

from appliance.cluster.codec import from_json, to_json
from appliance.cluster.values import NodeRole
from appliance.features.adopt.rules.survey import AskSurvey, Survey
from appliance.features.backup.rules.messages import BackupAnswer, BackupQuestion
from appliance.ha.model.reports import ClockReading, Report, ReportSeen
from appliance.status.snapshot import LogLine, OperatorAnswer, OperatorRequest


class MessageError(ValueError):
    """A message from a peer that this node cannot read."""


@dataclass(frozen=True, slots=True)
class SendReport:
    report: Report
    clock: ClockReading | None = None
    """the sender's clocks at send time; None from a version that does not send them"""


@dataclass(frozen=True, slots=True)
class ReportAnswer:
    leader: bool
    """False if the receiver is not the Raft leader; the other fields are then meaningless"""
    confirmed_epoch: int | None = None
    """the lease of this epoch was renewed by a read barrier made after the report arrived (R3)"""
    index: int = 0
    """the leader's applied index; the sender is up to date once it has applied this index"""
    reports: Mapping[str, ReportSeen] = field(default_factory=dict)
    says: str = ""
    """a description of what the Raft leader is doing"""


@dataclass(frozen=True, slots=True)
class Examine:
    """Asks a member to test a cluster configuration with its PostgreSQL."""

    document: Mapping[str, object]
    before: Mapping[str, object]
    """the current configuration"""


@dataclass(frozen=True, slots=True)
class Examined:
    version: str
    """the version of the PostgreSQL that ran the test"""
    problems: tuple[str, ...] = ()
    untried: str = ""
    """why the test could not run; empty if it ran"""
    restart: tuple[str, ...] = ()
    """the changed parameters that need a restart"""


@dataclass(frozen=True, slots=True)
class AskIndex:
    """Asks for the Raft leader's applied index, which is read after a barrier."""


@dataclass(frozen=True, slots=True)
class IndexAnswer:
    index: int
    problem: str = ""
    """why the index is unknown; empty on success"""


@dataclass(frozen=True, slots=True)
class AskLog:
    """Asks for the lines that a member has logged after the given time."""

    after: str


@dataclass(frozen=True, slots=True)
class LogAnswer:
    lines: tuple[LogLine, ...]


@dataclass(frozen=True, slots=True)
class PausePooler:
    """Announces a switchover from this epoch's primary. The empty response is sent when no transaction is left."""

    epoch: int


@dataclass(frozen=True, slots=True)
class AskCredentials:
    """Asks for the role passwords, before a base backup or after another member has reported newer ones."""

    node: str


@dataclass(frozen=True, slots=True)
class CredentialsAnswer:
    credentials: Mapping[str, object]
    """empty if this node has none yet"""


@dataclass(frozen=True, slots=True)
class AskPromise:
    """Sent by a primary without a quorum: asks the receiver not to vote for one `ttl` (R16)."""

    node: str
    epoch: int


@dataclass(frozen=True, slots=True)
class Promise:
    refused: str = ""
    """the reason for a refusal; empty for a promise, which counts from after the request arrived"""


@dataclass(frozen=True, slots=True)
class Join:
    """A join request from an unauthenticated node, with its token and the key for its certificate."""

    token: str
    secret: str
    member: str
    address: str
    """its Raft address as host:port, as the other members reach it"""
    key: str
    """SHA-256 of its public key, or of its name and address without TLS"""
    request: str = ""
    """certificate request in PEM; empty without TLS"""
    hosts: tuple[str, ...] = ()
    """additional host names and addresses for the certificate"""
    format: int = 0
    """the highest log and state format that its version supports; 0 for a version that predates formats"""


@dataclass(frozen=True, slots=True)
class Joined:
    cluster: str
    members: Mapping[str, str]
    role: NodeRole
    certificate: str
    ca: str


@dataclass(frozen=True, slots=True)
class Admit:
    """Asks the Raft leader to add the node that used this token as a member."""

    token: str
    member: str
    address: str
    key: str


@dataclass(frozen=True, slots=True)
class Admitted:
    members: Mapping[str, str]
    """Raft addresses by member name, including the new member"""


@dataclass(frozen=True, slots=True)
class Certify:
    """Asks a member with the CA key for a certificate for the node that used this token."""

    token: str
    member: str
    address: str
    key: str
    request: str
    hosts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Certified:
    certificate: str
    """PEM"""


@dataclass(frozen=True, slots=True)
class Declined:
    """The reason why a member refused an `Admit` or `Certify` request."""

    reason: str


KINDS: Mapping[str, type] = {
    c.__name__: c
    for c in (
        SendReport,
        ReportAnswer,
        OperatorRequest,
        OperatorAnswer,
        Examine,
        Examined,
        AskIndex,
        IndexAnswer,
        AskLog,
        LogAnswer,
        AskCredentials,
        CredentialsAnswer,
        PausePooler,
        AskPromise,
        Promise,
        Join,
        Joined,
        Admit,
        Admitted,
        Certify,
        Certified,
        Declined,
        *get_args(BackupQuestion),
        BackupAnswer,
        AskSurvey,
        Survey,
    )
}


def encode(message: object) -> bytes:
    body = _answer_text(message) if isinstance(message, ReportAnswer) else _text(message)
    return _joined({"type": _text(type(message).__name__), "body": body}).encode()


def _answer_text(answer: ReportAnswer) -> str:
    """Encode a response from cached reports.

    Every member receives every report, so encoding them for each response would be most of a Raft leader's work.
    """
    reports = {
        name: _joined({"report": _report_text(seen.report), "age_s": repr(seen.age_s), "clock": _text(seen.clock)})
        for name, seen in answer.reports.items()
    }
    rest = {name: _text(value) for name, value in to_json(replace(answer, reports={})).items()}
    return _joined(rest | {"reports": _joined(reports)})


@lru_cache(maxsize=128)
def _report_text(report: Report) -> str:
    """Encode a report, omitting fields that have their default value."""
    return _text({f.name: value for f in fields(report) if (value := getattr(report, f.name)) != f.default})


_JSON = json.JSONEncoder(separators=(",", ":"))


def _text(value: object) -> str:
    return _JSON.encode(to_json(value))


def _joined(texts: Mapping[str, str]) -> str:
    return "{" + ",".join(f"{_JSON.encode(name)}:{text}" for name, text in texts.items()) + "}"


def decode(raw: bytes) -> Any:
    """Decode a message of one of KINDS. Raises MessageError."""
    try:
        document = json.loads(raw)
        return from_json(KINDS[document["type"]], document["body"])
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise MessageError(f"message is malformed or from an incompatible version: {error}") from error
