"""The state of a member's session module, which keeps each pooled client's settings apart."""

from appliance.frozen import frozen

PINS_SINCE_REVISION = 3


@frozen
class SessionModuleSeen:
    loaded: bool = False
    """by the server that answered last"""
    problem: str = ""
    """why the next start cannot load the module, although the configuration asks for it"""
    revision: int = 0
    """of the loaded module; 0 if there is none, or if it is that of 0.5.0"""

    @property
    def pins(self) -> bool:
        return self.revision >= PINS_SINCE_REVISION
