"""The questions that members ask each other about their sessions, and the answers."""

from appliance.cluster.records import Order
from appliance.features.activity.rules.ranking import MemberTime, Selection
from appliance.features.activity.rules.summary import Process, Summary
from appliance.frozen import frozen


@frozen
class AskActivity:
    """Is answered with a `Present`."""

    statements: bool


@frozen
class Present:
    summary: Summary | None = None
    problem: str = ""
    """why the summary is missing or old"""
    history_problem: str = ""


@frozen
class AskPastActivity:
    """Is answered with a `Past`."""

    at_s: float


@frozen
class Point:
    member: str
    start_s: float
    seconds: float
    sessions: float


@frozen
class Past:
    nearest: tuple[Summary, ...] = ()
    """for each member, the last summary that begins before the time"""
    points: tuple[Point, ...] = ()
    """the summaries of the surrounding minutes"""
    first_s: float | None = None
    """the beginning of the history"""
    history_problem: str = ""


@frozen
class AskRanking:
    """Is answered with a `Ranking`."""

    selection: Selection
    copies: tuple[MemberTime, ...] = ()
    """count the copies of these members outside their spans, instead of the member's own summaries"""


@frozen
class Ranking:
    counted: tuple[MemberTime, ...] = ()
    copies: tuple[MemberTime, ...] = ()
    """only the spans of the other members' summaries that it keeps"""
    history_problem: str = ""


@frozen
class AskStatements:
    """Is answered with `Statements`. It is sent only for a requester with scope `admin`."""

    query_ids: tuple[str, ...]
    databases: tuple[str, ...]


@frozen
class Statement:
    database: str
    user: str
    query_id: str
    text: str
    calls: int | None = None
    mean_ms: float | None = None
    """both None if the text is from a session, and not from pg_stat_statements"""


@frozen
class Statements:
    state: str
    """of pg_stat_statements: available, not_loaded, not_created or unknown"""
    statements: tuple[Statement, ...] = ()
    preloaded: str = ""
    compute_query_id: str = ""
    problem: str = ""
    """why the state is unknown"""


@frozen
class KeepSummary:
    """The primary's summary, for the history of another member. The answer is empty."""

    summary: Summary


@frozen
class Signal:
    """Is answered with a `Signalled`."""

    pid: int
    terminate: bool
    began: int | None
    dry_run: bool
    order: Order
    request_id: str = ""
    """the idempotency key"""


@frozen
class TerminateSelected:
    """Is answered with a `Signalled`. A session must match every selector that is not empty."""

    user: str
    database: str
    query_id: str
    sessions: tuple[str, ...] | None
    """limits it to these, from the answer to a dry run"""
    dry_run: bool
    order: Order
    request_id: str = ""


@frozen
class Signalled:
    code: str
    """of a refusal, or `outcome.unknown`; empty after success"""
    message: str
    process: Process | None = None
    processes: tuple[Process, ...] = ()
    sessions: tuple[str, ...] = ()
    """identifies each of `processes`"""
    spared: tuple[Process, ...] = ()
    """the selected sessions whose commit waits for a synchronous standby"""
