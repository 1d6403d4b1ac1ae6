"""The declared objects. None stands for a property that is not declared, and is therefore left alone."""

from collections.abc import Mapping
from dataclasses import field

from appliance.frozen import frozen

FLAGS = ("login", "superuser", "createdb", "createrole", "replication", "bypassrls", "inherit")
"""Each is also the keyword of CREATE ROLE."""
GENERATED, NO_PASSWORD = "generated", "none"
NO_DEFAULT_ROLE = "none"
"""PostgreSQL reserves this name."""
DEFAULT = "default"
"""The value that removes a role's own parameter, as in `SET name TO DEFAULT`."""
DROPS_SINCE_FORMAT = 3
ROLLBACK_REASON = "rollback to version "

ObjectPath = tuple[str, ...]
"""The parts of an entry's key, such as ("databases", "shop", "schemas", "sales"). A name may contain dots."""


@frozen
class Drop:
    """The one object that an `absent` entry may drop."""

    path: ObjectPath
    identity: str
    """its OID, after that of its database"""
    version: int
    """of the configuration that has added the entry"""


@frozen
class Membership:
    absent: bool = False


@frozen
class Role:
    absent: bool = False
    flags: Mapping[str, bool] = field(default_factory=dict)
    connection_limit: int | None = None
    valid_until: str | None = None
    """a date, which means its first moment in UTC, or `infinity`"""
    password: str | None = None
    """GENERATED or NO_PASSWORD, never the password itself"""
    member_of: Mapping[str, Membership] = field(default_factory=dict)
    default_role: str | None = None
    """the role that its sessions act as, and that owns what they create"""
    parameters: Mapping[str, str] = field(default_factory=dict)
    """for its sessions in all databases, by lower-case name"""


@frozen
class Schema:
    absent: bool = False
    owner: str | None = None


@frozen
class Extension:
    absent: bool = False
    schema: str | None = None
    version: str | None = None


@frozen
class Database:
    absent: bool = False
    owner: str | None = None
    connection_limit: int | None = None
    encoding: str | None = None
    locale: str | None = None
    schemas: Mapping[str, Schema] = field(default_factory=dict)
    extensions: Mapping[str, Extension] = field(default_factory=dict)
    connect: Mapping[str, Membership] | None = None
    """the roles that may connect besides the owner; None: a new database has none, and an existing one is unchanged"""


ACTS_ONCE = "`absent: true` acts once, on the object that existed when it was set"
REDECLARE = "remove the entry, and set it again only if the present object is to be dropped"
