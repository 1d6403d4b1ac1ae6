"""The table of protections in `status` and `doctor`."""

from collections.abc import Iterator

from appliance.ha.model import protections
from appliance.ha.model.protections import PROTECTIONS, Subject
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import Finding, HostCheck


def _subject(present: CurrentStatus) -> Subject:
    return Subject(present.state, present.policy, present.state.config.document)


def protection_findings(present: CurrentStatus) -> Iterator[Finding]:
    if not present.state.initialised:
        return
    for gap in protections.missing(_subject(present), protections.reported_hosts(present.heard())):
        yield Finding(gap.protection.code, "degraded", gap.member, gap.message, gap.remedy)


def protection_checks(present: CurrentStatus) -> Iterator[HostCheck]:
    """Check this member alone, because `doctor` asks each one. A protection that is turned off is advice."""
    if not present.state.initialised:
        return
    own = [host for host in protections.reported_hosts(present.heard()) if host.name == present.me]
    gaps = {gap.protection.code: gap for gap in protections.gaps(_subject(present), own)}
    for protection in PROTECTIONS:
        if (gap := gaps.get(protection.code)) is not None:
            yield HostCheck(protection.code, False, gap.risk, gap.remedy, advice=gap.is_off)
        elif own:
            yield HostCheck(protection.code, True, protection.summary, "see docs/reference/protections.md")
