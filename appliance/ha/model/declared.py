"""What a primary reports about the declared roles and databases."""

from appliance.cluster.declared.values import ObjectPath
from appliance.frozen import frozen


@frozen
class Failure:
    key: str
    """the setting, such as databases.shop.extensions.postgis"""
    error: str


@frozen
class DeclaredReport:
    """The result of reading PostgreSQL's catalogs back."""

    epoch: int
    config_version: int
    failed: int
    failures: tuple[Failure, ...]
    """the first few"""
    kept: tuple[str, ...] = ()
    """the first few keys with `absent: true` whose object exists, and is not one that the entry may drop"""
    preloaded: str | None = None
    """the running value of shared_preload_libraries; None if unknown"""
    open_to_all: tuple[str, ...] = ()
    """the first few declared databases without `connect` that every role can enter"""


@frozen
class AskObjects:
    """Asks the primary which of these objects exist."""

    paths: tuple[ObjectPath, ...]


@frozen
class FoundObject:
    path: ObjectPath
    identity: str
    description: str = ""
    """follows its key in the dry run"""


@frozen
class FoundObjects:
    objects: tuple[FoundObject, ...] = ()
    problem: str = ""
