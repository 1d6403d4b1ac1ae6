"""The log commands that turn findings and signals into events. No rule reads their results."""

from typing import ClassVar

from appliance.cluster.records import Order
from appliance.frozen import frozen

SINCE_FORMAT = 5


@frozen
class OpenFinding:
    code: str
    member: str
    severity: str
    began_at: str
    message: str = ""
    """only in the command; the state does not keep it"""


@frozen
class EndedFinding:
    code: str
    member: str
    ended_at: str


@frozen
class NoteFindings:
    """Repeating it changes nothing. A finding that is open begins again only by becoming critical."""

    since_format: ClassVar[int] = SINCE_FORMAT
    began: tuple[OpenFinding, ...] = ()
    ended: tuple[EndedFinding, ...] = ()


@frozen
class NoteSignal:
    """An operator has cancelled a statement or terminated a session."""

    since_format: ClassVar[int] = SINCE_FORMAT
    member: str
    pid: int
    terminated: bool
    order: Order


ActivityCommand = NoteFindings | NoteSignal
