"""The question with which a dry run asks a member how far the archive reaches, and the resulting checks (R34)."""

from collections.abc import Iterator

from appliance.cluster import data_loss
from appliance.cluster.archive_replay import sources
from appliance.cluster.archive_replay.values import SINCE_FORMAT, ArchiveEnd
from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.frozen import frozen
from appliance.ha.model.checks import Check, not_verified

SEARCH_LIMIT_S = 15.0
"""A dry run waits this long. The search before a promotion has no such limit."""
_CODE = "archive.replay"


@frozen
class SearchArchive:
    """Is answered with an `ArchiveSearched`."""


@frozen
class ArchiveSearched:
    found: ArchiveEnd


def can_replay(state: ClusterState, policy: Policy) -> bool:
    return state.format >= SINCE_FORMAT and sources.has_archive(state, policy)


def archive_checks(state: ClusterState, policy: Policy, member: str, found: ArchiveEnd | None) -> Iterator[Check]:
    """None of these checks refuses a request. `found` is None if the archive was not searched."""
    if not sources.has_archive(state, policy):
        if sources.promotes_site(state) and policy.backup.enabled:
            yield not_verified(_CODE, "", "the other site's archive is not replayed, because its stanza is not shared")
        elif policy.archives:
            remedy = "set postgresql.recovery_conf.restore_command first"
            yield not_verified(_CODE, "", f"the archive may have more WAL, but cannot be read; {remedy}")
    elif state.format < SINCE_FORMAT:
        remedy = "compare with `appliance restore --latest --dry-run`"
        yield not_verified(_CODE, "", f"the archive is not replayed before state format {SINCE_FORMAT}; {remedy}")
    elif found is not None:
        yield from (not_verified(_CODE, "", problem) for problem in found.problems)
        if found.position is not None:
            yield Check(_CODE, "", True, f"{member} first replays the archive, up to {data_loss.shown(found.position)}")
        elif not found.problems:
            yield Check(_CODE, "", True, f"the archive has no WAL that {member} lacks")
