"""The row of one cluster, and the table of all rows."""

from collections import Counter
from collections.abc import Sequence
from datetime import UTC, datetime

from appliance.cli.client.api import Document, application_headline, leader_of, view_failure, why_unknown
from appliance.cli.handlers.status import MARKS
from appliance.cli.term.output import Table, painted
from appliance.frozen import frozen
from appliance.words import counted, escaped, size, span

HEALTH = ("critical", "stale", "unreachable", "denied", "invalid", "degraded", "unknown", "healthy")
"""Worst first. A cluster that cannot be read may be down, so it ranks above one that is known to be degraded.

Only `check --only application` gives `unknown`.
"""
_HEADER = ("CONTEXT", "HEALTH", "PRIMARY", "POSTGRESQL", "VERSION", "LAG", "BACKUP", "DRILL", "DETAIL")
_CELL_WIDTH = 63
_DETAIL_WIDTH = 500


@frozen
class Row:
    """The fields are those of `-o json`. None stands for unknown or absent."""

    context: str
    health: str
    detail: str
    cluster: str | None = None
    primary: str | None = None
    standby_leader: str | None = None
    postgresql_versions: tuple[str, ...] = ()
    versions: tuple[str, ...] = ()
    lag_bytes: int | None = None
    backups_enabled: bool | None = None
    last_backup_at: str | None = None
    last_drill_at: str | None = None
    last_drill_ok: bool | None = None
    findings: tuple[Document, ...] = ()
    cluster_health: str | None = None
    application_health: str | None = None


def row_of(context: str, view: Document) -> Row:
    """Summarize a status. Convert every value, so that a malformed one fails here and not in the table of all rows."""
    members, leader = view["members"], leader_of(view)
    backup = view["backup"] or {}
    drill = backup.get("last_drill")
    releases = sorted({int(member["server_version"]) for member in members if member["server_version"]})
    if view["verdict"] not in {"healthy", "degraded", "critical", "stale", "unknown"}:
        raise ValueError(f"unknown health {view['verdict']}")
    problem = first_of([str(each["message"]) for each in sorted(view["problems"], key=severity)])
    if view["verdict"] == "unknown":
        problem = why_unknown(view)
    return Row(
        context=context,
        health=view["verdict"] if view["quorum"] else "stale",
        detail=": ".join(filter(None, (application_headline(view), problem))),
        cluster_health=str(view["cluster_health"]),
        application_health=str(view["application_health"]),
        cluster=str(view["name"]),
        primary=str(leader) if view["primary"] else None,
        standby_leader=str(leader) if leader and not view["primary"] else None,
        postgresql_versions=tuple(f"{number // 10000}.{number % 10000}" for number in releases),
        versions=tuple(sorted({str(member["version"]) for member in members if member["version"]})),
        lag_bytes=max((int(float(m["lag_bytes"])) for m in members if m["lag_bytes"] is not None), default=None),
        backups_enabled=bool(backup) or (None if view_failure(view, "backup") else False),
        last_backup_at=_moment(backup["backups"][-1]["finished_s"]) if backup.get("backups") else None,
        last_drill_at=_moment(drill["ended_s"]) if drill else None,
        last_drill_ok=bool(drill["ok"]) if drill else None,
    )


def severity(finding: Document) -> int:
    """Return a sort key that puts the worst finding first."""
    return HEALTH.index(finding["severity"]) if finding["severity"] in HEALTH else len(HEALTH)


def first_of(problems: Sequence[str]) -> str:
    return f"{problems[0]} (and {len(problems) - 1} more)" if problems[1:] else "".join(problems)


def _moment(unix_s: float) -> str:
    return datetime.fromtimestamp(unix_s, UTC).isoformat(timespec="seconds")


def summary(rows: Sequence[Row]) -> str:
    counts = Counter(row.health for row in rows)
    return f"{counted(len(rows), 'cluster')}: {', '.join(f'{counts[h]} {h}' for h in HEALTH if counts[h])}"


def table(rows: Sequence[Row]) -> Table:
    return Table(_HEADER, [_cells(row) for row in rows])


def table_lines(rows: Sequence[Row]) -> list[str]:
    return _short_table(rows).lines()


def _short_table(rows: Sequence[Row], *, whole: bool = False) -> Table:
    """Cut long cells, because one of them would widen every row."""
    cut = [[*(_cut(c, _CELL_WIDTH) for c in cells), _cut(last, _DETAIL_WIDTH)] for *cells, last in table(rows).rows]
    return Table(_HEADER, cut, whole=whole)


def screen(rows: Sequence[Row], *, scrolls: bool = False) -> list[str]:
    layout = _short_table(rows, whole=scrolls).layout()
    coloured = (
        line if row.health == "healthy" else painted(line, MARKS.get(row.health, MARKS["critical"])[1])
        for row, lines in zip(rows, layout.rows, strict=True)
        for line in lines
    )
    return [f"{summary(rows)} · {datetime.now(UTC):%Y-%m-%d %H:%M:%SZ}", "", layout.header, *coloured, *layout.note]


def _cells(row: Row) -> list[str]:
    absent = {True: "never", False: "off", None: "-"}[row.backups_enabled]
    return [
        row.context,
        row.health,
        f"{row.standby_leader} (standby)" if row.standby_leader else row.primary or "-",
        ",".join(row.postgresql_versions) or "-",
        ",".join(row.versions) or "-",
        size(row.lag_bytes),
        _ago(row.last_backup_at) if row.last_backup_at else absent,
        ("" if row.last_drill_ok else "failed ") + _ago(row.last_drill_at) if row.last_drill_at else absent,
        row.detail or "-",
    ]


def _ago(moment: str) -> str:
    return f"{span(max(0.0, (datetime.now(UTC) - datetime.fromisoformat(moment)).total_seconds()))} ago"


def _cut(text: str, width: int) -> str:
    shown = escaped(text)
    return shown if len(shown) <= width else f"{shown[: width - 1]}…"
