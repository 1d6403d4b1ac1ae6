"""What `status` reports while an adoption leaves the cluster without failover."""

from collections.abc import Iterator

from appliance.cluster.adoption.values import AdoptionPhase, Stage
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import Finding


def adoption_notices(status: CurrentStatus) -> Iterator[Finding]:
    if status.state.adoption is not None and status.state.adoption.phase is AdoptionPhase.ADOPTED:
        hint = "run `appliance adopt finish` once you no longer need `appliance adopt undo`"
        yield Finding("adopt.unfinished", "advice", "", "the way back to the old manager is still kept", hint)


def adoption_findings(status: CurrentStatus) -> tuple[Finding] | None:
    return (found,) if (found := _finding(status)) else None


def _finding(status: CurrentStatus) -> Finding | None:
    """Return the finding that takes the place of those about the primary; None once the cluster manages it."""
    state, adoption = status.state, status.state.adoption
    if adoption is not None and adoption.phase is AdoptionPhase.UNDONE:
        message = "the adoption is being undone, and the appliance no longer fails over"
        return Finding("adopt.undone", "critical", "", message, "run `appliance adopt undo` on each remaining host")
    if state.initialised:
        return None
    if adoption is None:
        watching = sorted(name for name, seen in status.heard().items() if seen.report.adoption and seen.report.running)
        message = f"the running servers on {', '.join(watching)} are only watched, and have not been adopted"
        return (
            Finding("adopt.watching", "critical", "", message, "run `appliance adopt --dry-run`") if watching else None
        )
    managed = sorted(name for name, stage in adoption.stages.items() if stage is Stage.WATCHED)
    hint = f"run `appliance adopt release` on {', '.join(managed)}" if managed else "run `appliance adopt`"
    message = f"the adoption is in phase {adoption.phase}; nothing fails over until {adoption.primary} has restarted"
    return Finding("adopt.running", "critical", "", message, hint)
