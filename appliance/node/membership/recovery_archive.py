"""Show before a quorum recovery how far the archive continues the survivor's WAL (R34)."""

from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context

from appliance.cluster.apply import apply
from appliance.cluster.archive_replay import sources
from appliance.cluster.archive_replay.values import ArchiveEnd
from appliance.cluster.commands import Recovered
from appliance.cluster.config import read_policy
from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.ha.model.backup.archive_search import archive_checks
from appliance.ha.model.checks import Check
from appliance.node.instance.archive_search import search_archives
from appliance.node.runtime.privileges import PrivilegeError, drop
from appliance.node.runtime.state_machine import ClusterMachine
from appliance.postgres.util.binaries import find_for
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.wal.wal_end import read_wal_end
from raft import read_copy


def search_for_recovery(config: NodeConfig, *, keeps_data: bool) -> tuple[ArchiveEnd | None, tuple[Check, ...]]:
    """Return the end of the archive, and the checks that describe it. This changes nothing."""
    _, before = read_copy(config.raft.dir, ClusterMachine())
    if not before.initialised:
        return None, ()
    state = apply(before, Recovered(before.recovery.number + 1, {})).state
    policy = read_policy(state.config.document)
    found = None
    if sources.has_archive(state, policy) and keeps_data:
        # The command may run as root, but the archive is read as the node's user.
        with ProcessPoolExecutor(1, get_context("fork")) as child:
            found = child.submit(_search, config, state).result()
    elif sources.has_archive(state, policy):
        found = ArchiveEnd(problems=("this host cannot search the archive; the next primary replays it first",))
    return found, tuple(archive_checks(state, policy, config.name, found))


def _search(config: NodeConfig, state: ClusterState) -> ArchiveEnd:
    section = config.postgresql
    try:
        drop(config.state_dir)
        binaries = find_for(section.data_dir, section.bin_dir, section.bin_dirs)
        own = read_wal_end(binaries, section.data_dir)
        return search_archives(config, state, read_policy(state.config.document), own, binaries).found
    except (PostgresError, PrivilegeError, OSError, ValueError) as error:
        return ArchiveEnd(problems=(f"the archive was not searched ({error}); the next primary replays it first",))
