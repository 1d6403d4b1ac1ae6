"""Fit a table into a terminal: drop the least important columns, and continue long sentences on the next line.

A title means the same in every table, so one ranking serves all of them. Nothing is ever cut, and no word is split.
"""

import shutil
import sys
import textwrap
from collections.abc import Sequence
from itertools import zip_longest

from appliance.frozen import frozen

_GAP = "  "
_DROPPED_FIRST = (
    *("SHA-256", "PEER ID", "EPOCH", "TL", "TIMELINE", "XID", "AGE", "RAFT", "HOST", "STORED", "TOOK", "SIGNED BY"),
    *("PID", "POSTMASTER", "DATA", "MOSTLY FROM", "MOSTLY APPLICATION", "APPLICATION", "QUERY ID", "FILE", "ROWS"),
    *("DRILL", "VERSION", "SHARE", "WAITS", "REASON"),
)
_DROPPED_LAST = (
    *("DATABASE", "USER", "MEMBER", "WHEN", "SINCE", "UNTIL", "FROM", "TO", "OUTCOME", "PHASE", "ACTION", "BY"),
    *("PRIMARY", "LAG", "ROLE", "STATE", "HEALTH", "LOST"),
)
"""Columns that are in neither list go between the two, from right to left."""
_SENTENCES = frozenset(
    {"DETAIL", "DETAILS", "DOING", "WHAT", "MESSAGE", "PROBLEM", "REASON", "CHANGES", "STATEMENT", "VALUE"}
)
_ANSWERS = (_SENTENCES - {"REASON"}) | {"TABLE", "RELATION", "TARGET BEFORE IT", "NOW", "TUNED"}
"""A table is of no use without these, or without its first column."""
_MAY_GO_BELOW = _SENTENCES | {"TARGET BEFORE IT", "ACTION", "OUTCOME"}
"""Their cells can be understood without a title."""
_SENTENCE_WIDTH = 24
"""Drop another column rather than make a column of sentences narrower than this."""
_BELOW = "    "


@frozen
class Layout:
    header: str
    rows: Sequence[Sequence[str]]
    """The lines of each row."""
    note: Sequence[str]
    """Names the dropped columns."""


def terminal_width() -> int | None:
    """Return None for a pipe or a file, and for a terminal that does not report its size."""
    if not sys.stdout.isatty():
        return None
    return shutil.get_terminal_size(fallback=(0, 0)).columns or None


def arranged(header: Sequence[str], rows: Sequence[Sequence[str]], width: int | None) -> Layout:
    """Align the cells. The result is wider than `width` only if the columns that are never dropped need more."""
    columns = list(zip(header, *rows, strict=True))
    widths = {n: max(map(len, cells)) for n, cells in enumerate(columns)}
    if width is not None and _total(list(widths.values())) > width:
        widths = _fitted(columns, width)
        is_lossy = any(
            header[n] in _DROPPED_LAST and not _is_empty(columns[n]) for n in range(len(header)) if n not in widths
        )
        if is_lossy and header[-1] in _MAY_GO_BELOW:
            return _last_column_below(header, rows, width)
    (title,), *lines = (_row_lines(row, widths) for row in (header, *rows))
    dropped = ", ".join(name for n, name in enumerate(header) if n not in widths)
    note = textwrap.wrap(f"Not shown: {dropped}. Add `| cat` to see all.", width) if dropped and width else []
    return Layout(title, lines, note)


def _last_column_below(header: Sequence[str], rows: Sequence[Sequence[str]], width: int) -> Layout:
    """Put the sentence under its row, where it does not displace an important column."""
    above = arranged(header[:-1], [row[:-1] for row in rows], width)
    lines = []
    for row, first in zip(rows, above.rows, strict=True):
        sentence = [] if row[-1] in {"", "-"} else _folded(row[-1], max(1, width - len(_BELOW)))
        lines.append([*first, *(_BELOW + line for line in sentence)])
    return Layout(above.header, lines, above.note)


def _total(widths: Sequence[int]) -> int:
    return sum(widths) + len(_GAP) * (len(widths) - 1)


def _fitted(columns: Sequence[Sequence[str]], width: int) -> dict[int, int]:
    """Return the width of each column that stays, by its position."""
    least = [_least_width(cells, width) for cells in columns]
    kept, dropped = set(range(len(columns))), []
    for n in _drop_order(columns):
        if _total([least[k] for k in kept]) <= width:
            break
        kept.remove(n)
        dropped.append(n)
    for n in reversed(dropped):  # dropping a wide column may have made room for a narrow one
        if not _is_empty(columns[n]) and _total([least[k] for k in (*kept, n)]) <= width:
            kept.add(n)
    widths = {n: least[n] for n in sorted(kept)}
    spare = max(0, width - _total(list(widths.values())))
    for n in sorted(kept):
        extra = min(spare, max(map(len, columns[n])) - least[n])
        widths[n] += extra
        spare -= extra
    return widths


def _least_width(cells: Sequence[str], width: int) -> int:
    whole = max(map(len, cells))
    if cells[0] == "BY":  # such as "uid 0 on the unix socket"
        return min(whole, max(_SENTENCE_WIDTH // 2, *(len(word) for cell in cells for word in cell.split())))
    if cells[0] not in _SENTENCES:
        return whole
    # A word that fills most of the line overflows instead. Otherwise it would cost every other column.
    words = [len(word) for cell in cells for word in cell.split() if len(word) <= width * 2 // 3]
    return min(whole, max([_SENTENCE_WIDTH, len(cells[0]), *words]))


def _is_empty(cells: Sequence[str]) -> bool:
    return set(cells[1:]) <= {"", "-"}


def _drop_order(columns: Sequence[Sequence[str]]) -> list[int]:
    def importance(n: int) -> tuple[int, int]:
        title = columns[n][0]
        if _is_empty(columns[n]):
            return 0, -n
        if title in _DROPPED_FIRST:
            return 1, _DROPPED_FIRST.index(title)
        if title in _DROPPED_LAST:
            return 3, _DROPPED_LAST.index(title)
        return 2, -n

    droppable = (n for n in range(1, len(columns)) if _is_empty(columns[n]) or columns[n][0] not in _ANSWERS)
    return sorted(droppable, key=importance)


def _row_lines(row: Sequence[str], widths: dict[int, int]) -> list[str]:
    cells = [_folded(row[n], width) for n, width in widths.items()]
    return [
        _GAP.join(part.ljust(width) for part, width in zip(parts, widths.values(), strict=True)).rstrip()
        for parts in zip_longest(*cells, fillvalue="")
    ]


def _folded(cell: str, width: int) -> list[str]:
    if len(cell) <= width:
        return [cell]
    return textwrap.wrap(cell, width, break_long_words=False, break_on_hyphens=False) or [""]
