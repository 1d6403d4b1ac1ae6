"""The state of a member's session module, which keeps each pooled client's settings apart."""

from collections.abc import Mapping
from dataclasses import field

from appliance.frozen import frozen

PINS_SINCE_REVISION = 3
ALL_DATABASES = ""


@frozen
class SessionModuleSeen:
    loaded: bool = False
    """by the server that answered last"""
    problem: str = ""
    """why the next start cannot load the module, although the configuration asks for it"""
    schema_changes: int = 0
    """counts the changes that have outdated a pooled prepared statement"""
    revision: int = 0
    """of the loaded module; 0 if there is none, or if the member runs 0.5.0"""
    migrations: Mapping[str, int] = field(default_factory=dict, hash=False)
    """`schema_changes` by database, for the few that changed last; only of a module that pins"""

    @property
    def pins(self) -> bool:
        return self.revision >= PINS_SINCE_REVISION

    @property
    def changes_by_database(self) -> Mapping[str, int]:
        """The poolers reconnect a database when its entry appears or changes. An older module has only the total."""
        return self.migrations if self.pins else {ALL_DATABASES: self.schema_changes}


def migrated(before: Mapping[str, int], now: Mapping[str, int]) -> set[str]:
    """Compare two values of `changes_by_database`. The result may contain ALL_DATABASES."""
    return {database for database, count in now.items() if count != before.get(database, 0)}
