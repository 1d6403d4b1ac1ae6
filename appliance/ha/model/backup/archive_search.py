"""The question with which a dry run asks a member how far the archive reaches, and the resulting checks (R34)."""

from collections.abc import Iterator

from appliance.cluster import data_loss
from appliance.cluster.archive_replay import sources
from appliance.cluster.archive_replay.values import ArchiveEnd, ArchiveReplay
from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Position
from appliance.frozen import frozen
from appliance.ha.model.checks import Check, not_verified

SEARCH_LIMIT_S = 15.0
"""A dry run waits this long. The search before a promotion goes on for as long as it finds further WAL."""
REPLAY_STALL_S = 10.0
"""A replay ends if PostgreSQL neither advances nor works on one record or download for this long."""
RETRY_S = 4
"""Between two requests for a segment that has failed. The pause tells repeated failures from one long download."""
_CODE = "archive.replay"


@frozen
class SearchArchive:
    """Is answered with an `ArchiveSearched`."""


@frozen
class ArchiveSearched:
    found: ArchiveEnd


def archive_checks(state: ClusterState, policy: Policy, member: str, found: ArchiveEnd | None) -> Iterator[Check]:
    """None of these checks refuses a request. `found` is None if the archive was not searched."""
    if not sources.has_archive(state, policy):
        if sources.promotes_site(state) and policy.backup.enabled:
            yield not_verified(_CODE, "", "the other site's archive is not replayed, because its stanza is not shared")
        elif policy.archives:
            remedy = "set postgresql.recovery_conf.restore_command first"
            yield not_verified(_CODE, "", f"the archive may have more WAL, but cannot be read; {remedy}")
    elif found is not None:
        yield from (not_verified(_CODE, "", problem) for problem in found.problems)
        if found.position is not None:
            yield Check(_CODE, "", True, f"{member} first replays the archive, up to {data_loss.shown(found.position)}")
        elif not found.problems:
            yield Check(_CODE, "", True, f"the archive has no WAL that {member} lacks")


def skip_check(member: str, found: ArchiveEnd | None) -> Check:
    """Say what a promotion without the replay gives up."""
    if found is not None and found.position is not None:
        given_up = f"the archived WAL up to {data_loss.shown(found.position)}"
    elif found is not None and not found.problems:
        return Check(_CODE, "", True, f"the replay is skipped, and the archive has no WAL that {member} lacks")
    else:
        given_up = "any archived WAL that it lacks"
    detail = f"the replay is skipped, so {member} gives up {given_up}; only a restore can bring that back"
    return Check(_CODE, "", True, detail, warning=True)


def stalled_result(replay: ArchiveReplay, reached: Position) -> str:
    """Describe a replay that has ended before the end of the archive."""
    assert replay.found is not None
    assert replay.found.position is not None
    stopped = f"the replay on {replay.member} has stopped at {data_loss.shown(reached)}"
    rest = f"the archive has WAL up to {data_loss.shown(replay.found.position)}"
    return "; ".join(
        (f"{stopped}, although {rest}", "`appliance logs --postgres` has the cause", *replay.found.problems)
    )
