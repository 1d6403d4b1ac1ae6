"""The output of `appliance activity --since`."""

from collections.abc import Iterator

from appliance.cli.client.api import Document
from appliance.cli.term.output import Table, painted
from appliance.words import span, utc

_STATEMENT_LIMIT = 400
_WAITS_SHOWN = 3
_COMPLETE_SHARE = 0.98


def table(found: Document) -> Table:
    """One row for each statement, with plain numbers for scripts."""
    header = ["QUERY ID", "SECONDS", "SHARE", "DATABASE", "USER", "WAITS", "MEMBERS", "STATEMENT"]
    rows = [
        [
            *(each["query_id"] or "-", str(each["seconds"]), str(each["share"]), each["database"], each["user"]),
            *(_waits(each), ",".join(each["members"]), each["statement"]),
        ]
        for each in found["queries"]
    ]
    return Table(header, rows)


def screen(found: Document) -> Iterator[str]:
    yield painted(f"Slowest queries from {utc(found['start_s'])} to {utc(found['end_s'])}", "bold")
    yield from _coverage(found)
    yield ""
    if not found["queries"]:
        has_samples = any(each["covered_s"] for each in found["coverage"])
        yield "No sample has a matching statement." if has_samples else "The history has no samples of this range."
    else:
        yield from _queries(found)
        yield ""
        yield "TIME is the sampled time of all sessions together, so a frequent statement can rank above a long one."
    if found["unattributed_s"] >= 1:
        yield f"Another {span(found['unattributed_s'])} went to statements that were too small to be kept."
    yield from (f"note: {note}" for note in found["notes"])


def _coverage(found: Document) -> Iterator[str]:
    range_s = max(1, round(found["end_s"] - found["start_s"]))  # an hour must not read as 59 min
    shares = [
        f"{each['member']} {span(each['covered_s'])} ({each['covered_s'] / range_s:.0%})" for each in found["coverage"]
    ]
    is_complete = all(each["covered_s"] >= _COMPLETE_SHARE * range_s for each in found["coverage"])
    line = f"Of these {span(range_s)}, the history covers: {', '.join(shares) or 'nothing'}"
    yield line if is_complete else painted(line, "warn")
    yield from (
        painted(f"{each['member']}: {each['problem']}", "warn") for each in found["coverage"] if each["problem"]
    )


def _queries(found: Document) -> Iterator[str]:
    """A statement gets a line of its own, where a narrow terminal does not drop it."""
    rows = [
        [
            *(span(each["seconds"]), f"{each['share']:.0%}", each["database"] or "-", each["user"] or "-"),
            *(_waits(each), each["query_id"] or "-", ",".join(each["members"])),
        ]
        for each in found["queries"]
    ]
    header, *lines = Table(["TIME", "SHARE", "DATABASE", "USER", "WAITS", "QUERY ID", "MEMBERS"], rows).lines()
    yield header
    for line, each in zip(lines, found["queries"], strict=False):
        yield line
        if statement := " ".join(each["statement"].split()):
            is_cut = len(statement) > _STATEMENT_LIMIT
            yield f"    {statement[:_STATEMENT_LIMIT]}{'…' if is_cut else ''}"
        elif each["application"]:
            yield f"    no query ID: {each['application']}"
        if each["calls"]:
            yield painted(
                f"    pg_stat_statements: {each['calls']} completed, {each['mean_ms']:.1f} ms on average", "dim"
            )
    yield from lines[len(rows) :]  # a note about columns that do not fit


def _waits(query: Document) -> str:
    total_s = query["seconds"] or 1
    shares = [(wait, min(1.0, seconds / total_s)) for wait, seconds in query["waits"].items()][:_WAITS_SHOWN]
    main = [f"{wait} {share:.0%}" for index, (wait, share) in enumerate(shares) if index == 0 or share >= 0.1]
    return ", ".join(main)


def caveats(found: Document) -> Iterator[str]:
    """Yield what a bare table would leave out."""
    yield from _coverage(found)
    yield from (f"note: {note}" for note in found["notes"])
