"""Format text, counts, sizes, durations and times consistently for the command line and the status page."""

import re
from datetime import UTC, datetime

_LAST_UNIX_S = 253402300799

CONTROLS = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Characters that end a line, control a terminal, reorder the text around them, or cannot be encoded."""


def escaped(text: str, keep: str = "") -> str:
    r"""Write control characters as `\n`, `\x1b` or `\u202e`, except those in `keep`."""
    return CONTROLS.sub(lambda found: found[0] if found[0] in keep else ascii(found[0])[1:-1], text)


def counted(number: int, noun: str) -> str:
    """Format a count as `1 member` or `3 members`."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"


def size(count: object) -> str:
    """Format a byte count as `0 B`, `96 kB` or `1.4 GB`, or as a dash if it is unknown."""
    if not isinstance(count, int | float):
        return "-"
    number = float(count)
    for unit in ("B", "kB", "MB", "GB"):
        if number < 1024:
            return f"{number:.0f} {unit}" if unit == "B" or number >= 10 else f"{number:.1f} {unit}"
        number /= 1024
    return f"{number:.1f} TB"


def span(seconds: float) -> str:
    """Format a duration as `1.9 s`, `40 s`, `12 min` or `87 d`, in the largest unit that gives at least 2."""
    for unit, length_s in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * length_s:
            return f"{seconds // length_s:.0f} {unit}"
    return f"{seconds:.{int(seconds < 10)}f} s"


def lag_times(receive_s: float | None, replay_s: float | None) -> str:
    """Format what follows a lag in bytes, as in `36 MB (4.0 s), replay 70 s`. Less than a second is left out."""
    receive = f" ({span(receive_s)})" if receive_s and receive_s >= 1 else ""
    replay = f", replay {span(replay_s)}" if replay_s and replay_s >= (receive_s or 0) + 1 else ""
    return receive + replay


def utc_datetime(unix_s: float) -> datetime:
    """Convert a stored time. Earlier releases have accepted some after the year 9999, which show as its end."""
    return datetime.fromtimestamp(min(unix_s, _LAST_UNIX_S), UTC)


def utc(unix_s: float) -> str:
    """Format a time as `2026-12-26 13:05:00+00`, which `--to` accepts. Fractions of a second are dropped."""
    return f"{utc_datetime(unix_s):%Y-%m-%d %H:%M:%S}+00"


def iso_time(unix_s: float) -> str:
    """Format a time as `2026-12-26T13:05:00+00:00`, for a JSON document."""
    return utc_datetime(unix_s).isoformat(timespec="seconds")
