"""Whether a member's commits keep waiting for their standby after a cancel or a termination (R5b)."""

from appliance.frozen import frozen, replace
from appliance.ha.model.health import Fault, Health

BUILD = "appliance commit-wait build --download-headers"
HINT = f"run `{BUILD}` on the hosts, then `appliance restart --pending --rolling`"


@frozen
class CommitWait:
    in_force: bool | None = None
    """on the server that answered last; None: none has answered, or the trial of the loaded module is still running"""
    epoch: int = 0
    """the epoch of this member's last primary, if the module was in force there; otherwise 0"""
    problem: str = ""
    """why the next start cannot load the module, although the configuration asks for it"""
    read_lease: bool = False
    """statements on that server wait while its read lease has expired (R9a)"""


def with_requirement(health: Health, found: CommitWait | None, setting: str) -> Health:
    """Make a member without the module unfit, if the configuration requires it (R28)."""
    if setting != "required" or found is None or found.in_force is not False:
        return health
    message = f"commit_wait is required, but {found.problem or 'PostgreSQL was started without the module'}"
    fault = Fault("commit_wait.required", "commit wait", message, HINT, critical=False)
    return replace(health, faults=(*health.faults, fault))
