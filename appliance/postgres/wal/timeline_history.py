"""Timeline history files, and the placeholders that keep a timeline number from being used twice (safety R14).

The only file written by PostgreSQL that is ever changed is that of a new primary's timeline, before any standby reads
it. A placeholder is recognized by its text.
"""

from pathlib import Path

from appliance.cluster.lsn import format_lsn, parse_lsn
from appliance.frozen import frozen
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import sync_directory, write_atomically, write_unsynced
from appliance.postgres.wal.listing import WalFiles

PLACEHOLDER = "# placeholder of pg-appliance: this timeline was assigned and holds no WAL of this node\n"
"""PostgreSQL skips this as a comment. The result is a timeline without a parent, which no standby follows."""


@frozen
class TimelineSwitch:
    """`timeline` ended at `switch_lsn`, where its child began."""

    timeline: int
    switch_lsn: int


def history_path(wal_dir: Path, timeline: int) -> Path:
    return wal_dir / f"{timeline:08X}.history"


def parse_history(text: str) -> tuple[TimelineSwitch, ...]:
    """Parse a history file, oldest entry first. Raise ValueError, so that a damaged one cannot pass as short."""
    switches: list[TimelineSwitch] = []
    for line in text.splitlines():
        written = line.strip()
        if not written or written.startswith("#"):
            continue
        parts = written.split(None, 2)  # the rest of the line is a free-text reason
        if len(parts) < 2 or not parts[0].isdecimal():
            raise ValueError(f"{line!r} is not a valid line in a timeline history file")
        switch = TimelineSwitch(int(parts[0]), parse_lsn(parts[1]))
        if switches and switch.timeline <= switches[-1].timeline:
            raise ValueError(f"timeline {switch.timeline} follows {switches[-1].timeline} in a timeline history")
        switches.append(switch)
    return tuple(switches)


def read_history(wal_dir: Path, timeline: int) -> tuple[TimelineSwitch, ...]:
    """Return the ancestors of `timeline`, oldest first; empty for timeline 1 or if there is no file."""
    try:
        text = history_path(wal_dir, timeline).read_text(encoding="utf-8", errors="replace")
        return parse_history(text) if text.strip("\0") else ()
    except FileNotFoundError:
        return ()


def without_empty(history: tuple[TimelineSwitch, ...]) -> tuple[TimelineSwitch, ...]:
    """Drop ancestors that ended at or before their own start. Their child really forked from the previous one.

    A standby that learned of a timeline and was promoted before reaching it still names that timeline as its parent.
    """
    real = list[TimelineSwitch]()
    for switch in history:
        timeline = switch.timeline
        while real and switch.switch_lsn <= real[-1].switch_lsn:
            timeline = real.pop().timeline
        real.append(TimelineSwitch(timeline, switch.switch_lsn))
    return tuple(real)


def settle_history(wal_dir: Path, timeline: int) -> bool:
    """Remove empty ancestors from a new primary's history before any standby follows it (R14).

    A walsender reads a timeline's last segment from the file of the next timeline in the history. If that timeline has
    no WAL, a standby that lacks part of the segment would never get it. The WAL itself does not mention an empty
    timeline. Return whether the file was rewritten.
    """
    history = read_history(wal_dir, timeline)
    real = without_empty(history)
    if real == history:
        return False
    _write(wal_dir, timeline, real)
    return True


def tell_history(wal_dir: Path, timeline: int, history: tuple[TimelineSwitch, ...]) -> None:
    """Write the history files for a standby without a WAL receiver. PostgreSQL probes them in consecutive order."""
    if history and read_history(wal_dir, timeline) != history:
        _write(wal_dir, timeline, history)
    for count, ancestor in enumerate(history[1:], 1):  # a vote or a rewind on that timeline reads its own file
        path = history_path(wal_dir, ancestor.timeline)
        if not path.exists() or _is_placeholder(path):
            _write(wal_dir, ancestor.timeline, history[:count])
    fill_below(wal_dir, timeline)


def _write(wal_dir: Path, timeline: int, history: tuple[TimelineSwitch, ...]) -> None:
    lines = (f"{switch.timeline}\t{format_lsn(switch.switch_lsn)}\tsettled by pg-appliance\n" for switch in history)
    write_atomically(history_path(wal_dir, timeline), "".join(lines))


def begins_at(history: tuple[TimelineSwitch, ...], *, after: int | None = None) -> int | None:
    """Return the LSN at which this history left its parent, or the ancestor `after`; None if there is no such one.

    A primary that was lost right after its promotion may have left a history with empty ancestors (see
    `without_empty`). The lowest switch LSN is then the fork.
    """
    after = history[-1].timeline if history and after is None else after
    if after not in {switch.timeline for switch in history}:
        return None
    return min(switch.switch_lsn for switch in history if switch.timeline >= after)


def real_histories(wal_dir: Path, above: int) -> frozenset[int]:
    """Return the timelines above `above` whose history file is not a placeholder."""
    numbers = {int(name[:8], 16) for name in WalFiles(wal_dir).ending(".history")}
    return frozenset(n for n in numbers if n > above and not _is_placeholder(history_path(wal_dir, n)))


def place_placeholders(wal_dir: Path, own: int, assigned: int) -> tuple[int, ...]:
    """Make a promotion from timeline `own` choose `assigned`. Return the timelines that got a placeholder.

    Afterwards every timeline from 2 to `assigned` - 1 has a file, including ancestors whose files a clone lacks. A
    standby requests each file between its own timeline and the primary's, and cannot follow without it. Raise
    PostgresError if `assigned` already has a file, because the promotion would skip that number.
    """
    if not 1 <= own < assigned:
        raise PostgresError(f"timeline {assigned} cannot be assigned to a node on timeline {own}")
    if history_path(wal_dir, assigned).exists():
        raise PostgresError(f"timeline {assigned} was used before: it already has a history file in {wal_dir}")
    return fill_below(wal_dir, assigned)


def fill_below(wal_dir: Path, timeline: int) -> tuple[int, ...]:
    placed = tuple(n for n in range(2, timeline) if not history_path(wal_dir, n).exists())
    for number in placed:  # a clone may lack one per past failover while clients wait, so sync only once
        write_unsynced(history_path(wal_dir, number), PLACEHOLDER)
    if placed:
        sync_directory(wal_dir)
    return placed


def remove_placeholders_above_real(wal_dir: Path) -> tuple[int, ...]:
    """Call before a start as a standby, which would target a placeholder above the newest real history file."""
    numbers = {int(name[:8], 16) for name in WalFiles(wal_dir).ending(".history")}
    placeholders = {number for number in numbers if _is_placeholder(history_path(wal_dir, number))}
    newest_real = max(numbers - placeholders, default=0)
    removed = tuple(sorted(number for number in placeholders if number > newest_real))
    for number in removed:
        history_path(wal_dir, number).unlink()
    if removed:
        sync_directory(wal_dir)
    return removed


def _is_placeholder(path: Path) -> bool:
    """Count what a power failure leaves of one too: nothing, its start, or zeros. PostgreSQL syncs its own files."""
    text = path.read_text(encoding="utf-8", errors="replace")
    return PLACEHOLDER.startswith(text.rstrip("\0")) or text.startswith(PLACEHOLDER.rstrip("\n"))
