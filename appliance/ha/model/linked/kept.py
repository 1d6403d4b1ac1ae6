"""What a cluster knows about its kept data directories (R23). A site also sends this to the other one."""

from appliance.cluster.values import Position
from appliance.frozen import frozen


@frozen
class KeptDirectory:
    member: str
    operation: str
    path: str | None
    """None until the member has set the directory aside"""
    fork: Position
    end: Position | None = None


@frozen
class Kept:
    directories: tuple[KeptDirectory, ...] = ()
    unreachable: tuple[str, ...] = ()
    """the other data members without a current report, which may keep one too"""
    undecided: bool = False
    """the site has been taken over, and has not compared its WAL with the new timeline yet"""
