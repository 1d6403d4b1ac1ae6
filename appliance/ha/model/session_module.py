"""The state of a member's session module, which keeps each pooled client's settings apart."""

from appliance.frozen import frozen

PINS_SINCE_REVISION = 3


@frozen
class SessionModuleSeen:
    loaded: bool = False
    """by the server that answered last"""
    problem: str = ""
    """why the next start cannot load the module, although the configuration asks for it"""
    schema_changes: int = 0
    """counts the changes that have outdated a pooled prepared statement"""
    unsafe_uses: tuple[str, ...] = ()
    """the kinds of session state that pooled clients were allowed since PostgreSQL started, such as listen"""
    outdated: bool = False
    """the loaded module is from an earlier release, and lacks a fix"""
    revision: int = 0
    """of the loaded module; 0 if there is none, or if the member runs 0.5.0"""
