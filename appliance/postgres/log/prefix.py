"""Match the lines of PostgreSQL's stderr log by their log_line_prefix."""

import re
from functools import lru_cache

NAME = ".{0,63}?"
TIME = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d{3})? [\w+:-]+?"
_ESCAPES = {
    **dict.fromkeys("adu", NAME),
    **dict.fromkeys("mst", TIME),
    **dict.fromkeys("hrL", r"\S{0,300}?"),
    **dict.fromkeys("plx", r"\d+"),
    "b": ".{0,96}?",
    "c": r"[0-9a-f]+\.[0-9a-f]+",
    "e": "[0-9A-Z]{5}",
    "i": r"[\w ()/.:-]{0,96}?",
    "n": r"\d+\.\d{3}",
    "P": r"\d*",
    "Q": r"-?\d+",
    "v": r"(?:-?\d+/\d+)?",
}
_GROUPS = {"d": "database", "u": "role", "p": "pid", "e": "state", "c": "session"}
_PIECE = re.compile(r"%(-?\d*)(.?)|([^%]+)", re.DOTALL)
LEVEL = r"(?P<level>[A-Z]{3,9}\d?|[^\W\d_a-z]{2,20}) ?:  (?:(?P<verbose_state>[0-9A-Z]{5}): )?"
ERRORS = frozenset({"ERROR", "FATAL", "PANIC"})
NO_ERRORS = frozenset({"WARNING", "NOTICE", "INFO", "LOG", "DEBUG"})
PARTS = frozenset({"DETAIL", "HINT", "QUERY", "CONTEXT", "LOCATION", "STATEMENT", "BACKTRACE"})
LABELS = ERRORS | NO_ERRORS | PARTS
"""The words between the prefix and the text, unless lc_messages translates them."""


@lru_cache(maxsize=8)
def prefix_pattern(prefix: str, database: str = NAME) -> re.Pattern[str]:
    """Match a line up to its message. The group `background` matches if the prefix ends at %q."""
    parts = []
    has_stop = False
    unused = dict(_GROUPS)
    pieces = _PIECE.findall(prefix)
    for index, (padding, escape, literal) in enumerate(pieces):
        if literal or (escape == "%" and not padding):
            parts.append(re.escape(literal or "%"))
        elif escape == "q" and not has_stop and _has_text(pieces[index + 1 :]):
            has_stop = True
            # A session's prefix may go on with a word in capitals, which must not be taken for the level.
            parts.append(f"(?:(?P<background>)(?=(?:{'|'.join(sorted(LABELS))}):  )|")
        elif escape in _ESCAPES:  # PostgreSQL ignores any other
            part = database if escape == "d" else _ESCAPES[escape]
            if escape in unused:
                part = f"(?P<{unused.pop(escape)}>{part})"
            width = abs(int(padding.rstrip("-") or 0))
            spaces = f" {{0,{width}}}" if width else ""
            parts.append(part + spaces if padding.startswith("-") else spaces + part)
    return re.compile("".join(parts) + ")" * has_stop + LEVEL)


def _has_text(pieces: list[tuple[str, str, str]]) -> bool:
    """Return whether these pieces of a prefix are never empty."""
    return any(literal or escape in {"d", "u", "p"} for _, escape, literal in pieces)
