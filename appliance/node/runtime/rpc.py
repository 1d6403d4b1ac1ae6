"""Messages between nodes outside the Raft log: reports with lease renewals, operator requests and credentials.

They are JSON, encoded with the cluster codec. An invalid message always raises `MessageError`.
"""

import json
from collections.abc import Mapping
from dataclasses import field, fields
from operator import attrgetter
from typing import Any

from appliance.cluster.json_values import from_json, shallow_json
from appliance.cluster.values import NodeRole
from appliance.features.registry import MESSAGES
from appliance.frozen import frozen
from appliance.ha.leader.operator_request import OperatorAnswer, OperatorRequest
from appliance.ha.model.protections import Host
from appliance.ha.model.reports import ClockReading, Report, ReportSeen
from appliance.status.audit import AskAudit, Audit
from appliance.status.local_server import AskChecks, AskOverrides, AskServerLog
from appliance.status.snapshot import LogLine


class MessageError(ValueError):
    """A message from a peer that this node cannot read."""


@frozen
class SendReport:
    report: Report
    clock: ClockReading | None = None
    """the sender's clocks at send time; None from a version that does not send them"""
    known: Mapping[str, int] = field(default_factory=dict)
    """the serial numbers of the reports that the sender has, by member"""
    term: int = 0
    """the Raft term in which it received those"""


@frozen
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
    term: int = 0
    serials: Mapping[str, int] = field(default_factory=dict)
    """the serial numbers of `reports`"""
    ages_s: Mapping[str, float] = field(default_factory=dict)
    """for each report that the receiver already has and keeps: the time since its member last reported"""
    read_lease_s: float | None = None
    """how long the renewal lets the primary answer (R9a); None: for the whole lease"""


@frozen
class Examine:
    """Asks a member to test a cluster configuration with its PostgreSQL."""

    document: Mapping[str, object]
    before: Mapping[str, object]
    """the current configuration"""


@frozen
class Examined:
    version: str
    """the version of the PostgreSQL that ran the test"""
    problems: tuple[str, ...] = ()
    untried: str = ""
    """why the test could not run; empty if it ran"""
    restart: tuple[str, ...] = ()
    """the changed parameters that need a restart"""


@frozen
class AskIndex:
    """Asks for the Raft leader's applied index, which is read after a barrier."""


@frozen
class IndexAnswer:
    index: int
    problem: str = ""
    """why the index is unknown; empty on success"""


@frozen
class AskLog:
    """Asks for the lines that a member has logged after the given time."""

    after: str


@frozen
class LogAnswer:
    lines: tuple[LogLine, ...]


@frozen
class PausePooler:
    """Announces a switchover from this epoch's primary. The empty response is sent when no transaction is left."""

    epoch: int


@frozen
class PauseForRestart:
    """The same for a restart in place."""

    epoch: int
    postmaster_start: str


@frozen
class CloseBackends:
    """Names the backends of a PgBouncer that is about to stop."""

    pids: tuple[int, ...]


@frozen
class AskCredentials:
    """Asks for the role passwords, before a base backup or after another member has reported newer ones."""

    node: str


@frozen
class CredentialsAnswer:
    credentials: Mapping[str, object]
    """empty if this node has none yet"""


@frozen
class PrepareMetrics:
    """Asks the primary to let the role of custom metrics log in to a database. The answer is an error, or empty."""

    database: str


@frozen
class AskPromise:
    """Sent by a primary without a quorum: asks the receiver not to vote for one `ttl` (R16)."""

    node: str
    epoch: int


@frozen
class Promise:
    refused: str = ""
    """the reason for a refusal; empty for a promise, which counts from after the request arrived"""


@frozen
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
    has_certificate: bool = False
    """it has a valid one for this key, so it can join although no member has the CA key"""
    role: str = ""
    """the role in its node.yml; empty if it has no such file yet"""
    host: Host | None = None
    """its part of the protections; None before 0.7.0"""


@frozen
class Joined:
    cluster: str
    members: Mapping[str, str]
    role: NodeRole
    certificate: str
    ca: str
    settings: Mapping[str, Mapping[str, object]]
    """sections for the new node.yml"""
    complete: bool = False
    """false if sections may be missing, as when a witness answers a node with PostgreSQL"""


@frozen
class KeyRevoked:
    """The response to a `Join` whose key is revoked. The token is still unused."""


@frozen
class AnnounceKey:
    """Sent without a certificate by a member whose new key a peer may not know yet. The response is empty."""

    key: str
    signature: str
    """by the member's identity key, hexadecimal"""


@frozen
class Renew:
    """Asks a member with the CA key for a new certificate. It is sent without one, as that may have expired."""

    certificate: str
    """PEM"""


@frozen
class Admit:
    """Asks the Raft leader to add the node that used this token as a member."""

    token: str
    member: str
    address: str
    key: str


@frozen
class Admitted:
    members: Mapping[str, str]
    """Raft addresses by member name, including the new member"""


@frozen
class Certify:
    """Asks a member with the CA key for a certificate for the node that used this token."""

    token: str
    member: str
    address: str
    key: str
    request: str
    hosts: tuple[str, ...] = ()


@frozen
class Certified:
    certificate: str
    """PEM"""


@frozen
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
        AskServerLog,
        AskOverrides,
        AskChecks,
        AskAudit,
        Audit,
        AskCredentials,
        CredentialsAnswer,
        PausePooler,
        PauseForRestart,
        CloseBackends,
        PrepareMetrics,
        AskPromise,
        Promise,
        Join,
        Joined,
        KeyRevoked,
        AnnounceKey,
        Renew,
        Admit,
        Admitted,
        Certify,
        Certified,
        Declined,
    )
}


def encode(message: object) -> bytes:
    return _JSON.encode({"type": type(message).__name__, "body": message}).encode()


def _plain(value: object) -> object:
    """Convert what JSON has no type for. A report omits the fields that have their default value."""
    if type(value) is Report:
        given = zip(_REPORT_DEFAULTS.items(), _REPORT_VALUES(value), strict=True)
        return {name: each for (name, default), each in given if each != default}
    return shallow_json(value)


_REPORT_DEFAULTS = {each.name: each.default for each in fields(Report)}
_REPORT_VALUES = attrgetter(*_REPORT_DEFAULTS)
_JSON = json.JSONEncoder(separators=(",", ":"), default=_plain, check_circular=False)


def _type_of(name: str) -> Any:
    if name in KINDS:
        return KINDS[name]
    feature, reference = MESSAGES[name]
    return feature.load(reference)


def decode(raw: bytes) -> Any:
    """Decode a message of the core or of a feature. Raises MessageError."""
    try:
        document = json.loads(raw)
        return from_json(_type_of(document["type"]), document["body"])
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise MessageError(f"message is malformed or from an incompatible version: {error}") from error
