"""The requests `backup verify`, `backup pin` and `backup unpin`."""

from typing import ClassVar, Literal

from appliance.features.backup.rules.admission import task_spec
from appliance.frozen import frozen
from appliance.ha.admission.spec import ADMIN


@frozen
class VerifyRequest:
    label: ClassVar[str] = ""
    second: bool = False
    kind: Literal["backup_verify"] = "backup_verify"


@frozen
class PinRequest:
    reads_repository: ClassVar[bool] = True
    label: str
    second: bool = False
    kind: Literal["pin"] = "pin"


@frozen
class UnpinRequest:
    reads_repository: ClassVar[bool] = True
    label: str
    second: bool = False
    kind: Literal["unpin"] = "unpin"


VERIFY = task_spec(VerifyRequest)
PIN = task_spec(PinRequest)
UNPIN = task_spec(UnpinRequest, needs=(ADMIN,))
