"""Tell whether a node is idle: nothing happens, and `decide` will keep its answer for a while (decision 0088).

The comparisons name what may differ, never what must be equal. A new field that changes therefore keeps a node out of
the idle state, and cannot hide a change from a rule.
"""

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.agent.decide import AT_REST, decide
from appliance.ha.model.actions import Decision
from appliance.ha.model.observation import Lag, Observation, PlaceSeen, StorageSeen
from appliance.ha.model.reports import Report
from appliance.ha.model.storage import is_filling

_SPACE_SHARE = 0.01
"""Logs change the free space all the time. A change of at most this share of it does not count."""
_PLACES = ("data", "wal", "other", "state", "journal")
_CURRENT_S = 1
"""`Lag.stale_s` of a standby that has all WAL. It follows the age of the primary's report, so it is 0 or 1."""


def is_at_rest(state: ClusterState, seen: Observation, decision: Decision) -> bool:
    """Return whether the node has nothing to do, and depends on nothing outside its own cluster."""
    has_work = state.election or state.under_way or state.upgrade or state.adoption or state.joint or state.pause
    has_other_cluster = state.standby or state.site or state.links
    has_decided = decision.rule != AT_REST or decision.actions or decision.defects
    return seen.instance is not None and not (has_work or has_other_cluster or has_decided)


def stays_at_rest(state: ClusterState, seen: Observation, policy: Policy, decision: Decision, seconds: float) -> bool:
    """Return whether no rule becomes due within this time, if nothing else changes and the lease is renewed."""
    return decide(state, aged(seen, seconds), policy) == decision


def aged(seen: Observation, seconds: float) -> Observation:
    """Return the observation of an idle node after this time, apart from its lease and its contact with a quorum."""
    return replace(
        seen,
        postmaster=seen.postmaster and replace(seen.postmaster, age_s=seen.postmaster.age_s + seconds),
        role_changed_s=None if seen.role_changed_s is None else seen.role_changed_s + seconds,
        replaced_kept_s=None if seen.replaced_kept_s is None else seen.replaced_kept_s + seconds,
        checkpointed_s=seen.checkpointed_s and seen.checkpointed_s + seconds,
    )


def same_observation(before: Observation, seen: Observation) -> bool:
    """Return whether only time has passed. Any timer that `aged` does not know makes them differ."""
    if seen.instance != before.instance or seen.postmaster is None or before.postmaster is None:
        return False
    if not same_storage(before.storage, seen.storage) or not _same_lag(before.lag, seen.lag):
        return False
    if (seen.replaced_kept_s is None) != (before.replaced_kept_s is None):
        return False
    as_before = replace(
        seen,
        postmaster=replace(seen.postmaster, age_s=before.postmaster.age_s),
        role_changed_s=before.role_changed_s,
        replaced_kept_s=before.replaced_kept_s,
        checkpointed_s=before.checkpointed_s,
        lease=before.lease,
        contact_s=before.contact_s,
        wall_time=before.wall_time,
        storage=before.storage,
        lag=before.lag,
    )
    return as_before == before


def same_report(before: Report, report: Report) -> bool:
    """Return whether a member's reports differ only in statistics that no rule of another member reads."""
    if report is before:
        return True
    if not same_storage(before.storage, report.storage) or not _same_lag(before.lag, report.lag):
        return False
    as_before = replace(
        report,
        storage=before.storage,
        lag=before.lag,
        load=before.load,
        routers=before.routers,
        pooled_clients=before.pooled_clients,
        full_pools=before.full_pools,
        vitals=before.vitals,
    )
    return as_before == before


def same_storage(before: StorageSeen | None, storage: StorageSeen | None) -> bool:
    if before is None or storage is None:
        return before is storage
    if storage == before:
        return True
    places = {name: getattr(before, name) for name in _PLACES}
    same_places = all(_same_place(place, getattr(storage, name)) for name, place in places.items())
    return same_places and replace(storage, **places) == before


def _same_place(before: PlaceSeen | None, place: PlaceSeen | None) -> bool:
    if before is None or place is None or before.free_bytes is None or place.free_bytes is None:
        return place == before
    has_moved = abs(place.free_bytes - before.free_bytes) > _SPACE_SHARE * before.free_bytes
    if has_moved or is_filling(place) != is_filling(before):
        return False
    as_before = replace(
        place,
        free_bytes=before.free_bytes,
        burst_bytes_per_s=before.burst_bytes_per_s,
        fill_bytes_per_s=before.fill_bytes_per_s,
    )
    return as_before == before


def _same_lag(before: Lag | None, lag: Lag | None) -> bool:
    if before is None or lag is None or before.stale_s is None or lag.stale_s is None:
        return lag == before
    return max(before.stale_s, lag.stale_s) <= _CURRENT_S and replace(lag, stale_s=before.stale_s) == before
