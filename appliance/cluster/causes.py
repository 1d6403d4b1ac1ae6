"""Why a primary stopped or a job failed, as values that rules can branch on (docs/decisions/0075)."""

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


class Failure(StrEnum):
    """The failures of a job that need a response of their own."""

    NO_SPACE = "no_space"
    DAMAGED_PAGES = "damaged_pages"
    DAMAGED_BACKUP = "damaged_backup"
    ARCHIVER_STALLED = "archiver_stalled"
    KILLED = "killed"


class CertificateFault(StrEnum):
    """What must be fixed to make a certificate usable."""

    CLOCK = "clock"
    FILE = "file"
    CONTENT = "content"
