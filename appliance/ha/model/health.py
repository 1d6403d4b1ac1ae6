"""The result of a member's health checks (node/health/)."""

from collections.abc import Mapping
from dataclasses import field

from appliance.frozen import frozen


@frozen
class Fault:
    """A reason why this member could not serve all of the data. A member with a fault is unfit."""

    code: str
    subject: str
    """equal on members that have the same fault"""
    message: str
    hint: str
    critical: bool = True
    """on a primary"""
    blocks: bool = False
    """it makes logins or statements fail now"""
    from_log: bool = False
    """damage that the member has found by itself, and that no verify has listed yet"""


@frozen
class Health:
    checked: bool = False
    """every database was checked since PostgreSQL started"""
    faults: tuple[Fault, ...] = ()
    reference: Mapping[str, str] = field(default_factory=dict, hash=False)
    """of the leader: the sort orders and text search files that the data needs"""
    holds_gate: bool = False
    """of an unfit winner of an election: it rejects clients until a fitter member has taken over (R28)"""
    wants_switchover: bool = False
    """of a primary: a fault of its host has made statements fail for some time"""
    xid_age: int | None = None
    """rounded down to millions, as is the next one"""
    multixact_age: int | None = None
    unlogged: tuple[str, ...] = ()
    """of a primary: the first few unlogged tables that have pages"""
    no_checksums: bool = False
    interrupted_waits: int = 0
    """the waits for a standby that PostgreSQL has logged as cancelled since this node process started"""
    suspects_damage: bool = False
    """PostgreSQL's log has reported damage that the member can neither confirm nor rule out; it is still fit"""


def fault_subjects(health: Health | None) -> frozenset[str]:
    return frozenset(fault.subject for fault in health.faults) if health is not None else frozenset()
