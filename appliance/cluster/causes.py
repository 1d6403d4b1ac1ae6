"""Why a primary's epoch ended, as values that rules can branch on. They are stored from state format 5 on."""

from enum import StrEnum

from appliance.frozen import frozen


class StopCause(StrEnum):
    """The causes that some rule distinguishes. The reason beside it explains every cause to the operator."""

    CRASH = "crash"
    UPGRADE = "upgrade"
    OTHER = "other"


@frozen
class PrimaryStop:
    cause: StopCause = StopCause.OTHER
    killed: str = ""
    """why the node cut the shutdown short, as free text; empty if it did not"""
