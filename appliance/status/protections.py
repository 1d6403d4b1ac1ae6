"""The table of protections in `status` and `doctor`."""

from collections.abc import Iterator

from appliance.ha.model import protections
from appliance.ha.model.protections import PROTECTIONS, Subject
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import Finding, HostCheck


def _subject(status: CurrentStatus) -> Subject:
    return Subject(status.state, status.policy, status.state.config.document)


def protection_findings(status: CurrentStatus) -> Iterator[Finding]:
    if not status.state.initialised:
        return
    for gap in protections.missing(_subject(status), protections.reported_hosts(status.heard())):
        yield Finding(gap.protection.code, "degraded", gap.member, gap.message, gap.remedy)


def protection_checks(status: CurrentStatus) -> Iterator[HostCheck]:
    """Check this member alone, because `doctor` asks each one. A protection that is turned off is advice."""
    if not status.state.initialised:
        return
    own = [host for host in protections.reported_hosts(status.heard()) if host.name == status.me]
    gaps = {gap.protection.code: gap for gap in protections.gaps(_subject(status), own)}
    for protection in PROTECTIONS:
        if (gap := gaps.get(protection.code)) is not None:
            yield HostCheck(protection.code, False, gap.risk, gap.remedy, advice=gap.is_off)
        elif own:
            yield HostCheck(protection.code, True, protection.summary, "see docs/reference/protections.md")
