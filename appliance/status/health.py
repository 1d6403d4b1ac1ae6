"""The findings of the members' health checks that do not travel as alerts."""

from collections.abc import Iterator
from typing import Literal

from appliance.ha.election.fitness import faults
from appliance.ha.model.disk import storage
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import Finding


def health_findings(present: CurrentStatus) -> Iterator[Finding]:
    for name, seen in sorted(present.heard().items()):
        severity: Literal["critical", "degraded"] = "critical" if name == present.state.primary else "degraded"
        for fault in faults(seen):
            if all(alert.code != fault.code for alert in seen.report.alerts):
                shown = severity if fault.critical else "degraded"
                yield Finding(fault.code, shown, name, f"{name}: {fault.message}", fault.hint)
        found = seen.report.storage
        if found is None or found.other is None or storage.level(found, present.policy) == storage.NO_ROOM:
            continue
        place, hint = found.other, f"free space or inodes there on {name}, enlarge the disk, or raise the quota"
        if place.exhausted:
            yield Finding("storage.full", severity, name, f"{name}: cannot write in {place.path}: {place.error}", hint)
        elif storage.is_filling(place):
            yield Finding("storage.filling", "degraded", name, f"{name}: {storage.free_room(place.path, place)}", hint)
