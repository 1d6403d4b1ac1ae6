"""Damaged pages in `status`, `doctor` and `/metrics`. Each member reports its own damage as a fault."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from appliance.cluster.integrity.values import NAME_A_SOURCE
from appliance.features.integrity.text import dispute_in_words, spread_in_words
from appliance.status.current import CurrentStatus
from appliance.status.feature_views import IntegrityView
from appliance.status.snapshot import Finding

if TYPE_CHECKING:
    from appliance.api.http.prometheus import Page


def integrity_view(status: CurrentStatus) -> IntegrityView:
    known, next_s = status.state.integrity, status.policy.integrity.verify.next_s(status.snapshot.wall_time)
    return IntegrityView(
        {name: known.members[name] for name in known.damaged}, known.last_verify, next_s, status.state.page_check
    )


def integrity_findings(status: CurrentStatus) -> Iterator[Finding]:
    if spread := spread_in_words(status.state):
        hint = (
            "correct it from a backup (see `appliance backup extract --help`), and run `appliance verify --accept-loss`"
        )
        yield Finding("integrity.spread", "critical", "", spread, hint)
    if dispute := dispute_in_words(status.state):
        yield Finding("integrity.differs", "critical", "", dispute, NAME_A_SOURCE)
    if corruption := status.state.integrity.amcheck:
        hint = "run REINDEX for an index, or reinitialize the member; then run `appliance verify --amcheck`"
        yield Finding("integrity.corruption", "degraded", "", corruption, hint)


def integrity_notices(status: CurrentStatus) -> Iterator[Finding]:
    known = status.state.integrity
    for name in (name for name, each in known.members.items() if each.repeats(status.snapshot.wall_time)):
        message = f"{name} had damaged pages three times in 30 days, so its disk is probably failing"
        hint = f"replace the disk, and run `appliance reinit {name}`; until then, it is not repaired automatically"
        yield Finding("integrity.failing_disk", "advice", name, message, hint)
    for name, seen in sorted(status.heard().items()):
        if seen.report.health is not None and seen.report.health.suspects_damage and name not in known.damaged:
            message = f"PostgreSQL's log on {name} reports damaged data, which no check has confirmed"
            hint = f"see `appliance logs --postgres --member {name} --level error`; run `appliance verify --amcheck`"
            yield Finding("data.suspected", "advice", name, message, hint)
    if known.last_verify is not None and not known.last_verify.ok:
        message = f"the last verify was incomplete: {known.last_verify.message}"
        yield Finding("integrity.incomplete", "advice", "", message, "fix the cause, and run `appliance verify`")


def integrity_checks(status: CurrentStatus) -> Iterator[tuple[str, bool, str, str]]:
    if not status.state.initialised:
        return
    scheduled = bool(status.policy.integrity.verify.offsets_s)
    detail = f"pages are {'' if scheduled else 'not '}verified on a schedule"
    yield "integrity.verify", scheduled, detail, "run `appliance config set integrity.verify=null`"
    if without := [
        name for name, seen in sorted(status.heard().items()) if (h := seen.report.health) and h.no_checksums
    ]:
        hint = (
            "on each standby in turn, pause the cluster, stop PostgreSQL, and run `pg_checksums --enable`; then"
            " resume, switch over, and do the same on the old primary"
        )
        yield "integrity.checksums", False, f"data checksums are off on {', '.join(without)}", hint


def integrity_metrics(page: "Page", status: CurrentStatus) -> None:
    known, last = status.state.integrity, status.state.integrity.last_verify
    own, count = known.members.get(status.me), sum(file.pages for file in known.files_of(status.me))
    page.gauge(
        "appliance_damaged_pages", "Known damaged pages of this member.", max(count, 1) * (status.me in known.unfit)
    )
    repeats = own is not None and own.repeats(status.snapshot.wall_time)
    page.gauge("appliance_damage_repeats", "1 if this member was damaged three times in 30 days.", repeats)
    page.gauge(
        "appliance_verify_timestamp_seconds",
        "End of the last verify, if it was complete.",
        last.ended_s if last and last.ok else None,
    )
