"""The questions about one member's own PostgreSQL that need no feature: its log, and the origin of its parameters."""

from appliance.frozen import frozen
from appliance.status.snapshot import HostCheck, LogLine


@frozen
class AskChecks:
    """Is answered with a `HostChecks`."""


@frozen
class HostChecks:
    version: str
    checks: tuple[HostCheck, ...]


@frozen
class AskServerLog:
    """Is answered with a `ServerLogLines`. It is sent only for a requester with scope `admin`."""

    after_s: float
    level: str


@frozen
class ServerLogLines:
    lines: tuple[LogLine, ...]
    """sorted by time; `event` is PostgreSQL's severity, and `at` is empty if the log has no times"""
    notes: tuple[str, ...] = ()
    """what is missing, and why"""
    silent: tuple[str, ...] = ()
    """the members that did not respond"""


@frozen
class AskOverrides:
    """Is answered with an `Overrides`."""

    names: tuple[str, ...]


@frozen
class Override:
    """A setting that wins over the cluster configuration."""

    member: str
    name: str
    value: str
    source: str
    """node.yml, ALTER SYSTEM, another file, or an ALTER ROLE or ALTER DATABASE with its names"""
    is_partial: bool = False
    """it applies only to some roles or databases"""


@frozen
class Overrides:
    overrides: tuple[Override, ...]
    at_login: tuple[str, ...] = ()
    """the parameters that existing sessions keep"""
    silent: tuple[str, ...] = ()
    """the members that could not check"""
