"""Find the walsenders of a primary that use a member's name or slot without serving that member (R7b)."""

from collections.abc import Mapping

from appliance.cluster.config import Policy
from appliance.cluster.names import slot_name
from appliance.cluster.state import ClusterState
from appliance.cluster.synchronous import standby_names
from appliance.frozen import frozen
from appliance.ha.model.observation import ForeignSender
from appliance.ha.model.reports import ReportSeen
from appliance.node.instance.convert import served_member
from appliance.postgres.client import local_confirmer
from appliance.postgres.client.status_query import COPY_NAME, WalSender
from appliance.postgres.client.status_query import ServerStatus as Answer
from appliance.postgres.config.credentials import REPLICATION_ROLE
from appliance.postgres.config.settings import SUPERUSER

_TERMINATE_AGAIN_S = 2.0
_RENAME_S = 2.0
"""A member briefly streams under its old name when names are bound to data directory IDs, or its ID changes."""
_REMEMBERED_S = 10.0
"""Longer than the 5 s after which a terminated standby reconnects by default."""


@frozen
class _Found:
    first_s: float
    last_s: float
    other_role: bool
    counts_as: str


class SenderWatch:
    """Used by the control loop only."""

    def __init__(self) -> None:
        self._since_s: dict[int, float] = {}
        self._offered_s: dict[int, float] = {}
        self._found: dict[str, _Found] = {}

    def observe(
        self,
        state: ClusterState,
        policy: Policy,
        answer: Answer | None,
        reports: Mapping[str, ReportSeen],
        now_s: float,
    ) -> tuple[ForeignSender, ...]:
        if answer is None or answer.in_recovery:
            return ()
        self._since_s = {sender.pid: self._since_s.get(sender.pid, now_s) for sender in answer.walsenders}
        self._offered_s = {pid: at_s for pid, at_s in self._offered_s.items() if now_s - at_s < _TERMINATE_AGAIN_S}
        self._found = {name: found for name, found in self._found.items() if now_s - found.last_s < _REMEMBERED_S}
        slots = set(map(slot_name, state.members))
        holders = {slot.active_pid for slot in answer.slots if slot.name in slots}
        listed = {name.lower(): member for member, name in standby_names(state).items()}
        due: dict[str, int] = {}
        for sender in answer.walsenders:
            harmful = sender.sync_priority > 0 or sender.pid in holders
            if not (harmful or _named_as_member(state, sender)):
                continue
            connected_s = now_s - self._since_s[sender.pid]
            if not _is_foreign(state, policy, sender, reports, connected_s, has_slot=sender.pid in holders):
                continue
            name = f'"{sender.application_name}" of role {sender.user} from {sender.client_addr or "a local socket"}'
            first_s = self._found[name].first_s if name in self._found else now_s
            counts_as = listed.get(sender.application_name.lower(), "")
            self._found[name] = _Found(first_s, now_s, sender.user != REPLICATION_ROLE, counts_as)
            if harmful and sender.pid not in self._offered_s and name not in due:
                due[name], self._offered_s[sender.pid] = sender.pid, now_s
        return tuple(
            ForeignSender(
                due.get(name, 0), name, name in due, f.other_role or f.last_s - f.first_s >= _RENAME_S, f.counts_as
            )
            for name, f in self._found.items()
        )


def _is_foreign(
    state: ClusterState,
    policy: Policy,
    sender: WalSender,
    reports: Mapping[str, ReportSeen],
    connected_s: float,
    *,
    has_slot: bool,
) -> bool:
    member = served_member(state, sender)
    if member is None:
        own_clients = {(REPLICATION_ROLE, COPY_NAME), (SUPERUSER, local_confirmer.APPLICATION_NAME)}
        return (sender.user, sender.application_name) not in own_clients
    # A file-level copy of a member's directory has its name. But the member always streams through its slot, so either
    # the copy has no slot, or the member does not stream.
    if not has_slot:
        return sender.flushed_lsn > 0
    seen, limit_s = reports.get(member), policy.failure_timeout_s
    if seen is None or seen.age_s > limit_s or connected_s <= seen.age_s + limit_s:
        return False
    return seen.report.unstreamed_s > limit_s and sender.flushed_lsn > seen.report.lsn


def _named_as_member(state: ClusterState, sender: WalSender) -> bool:
    return sender.application_name.partition("@")[0].lower() in {name.lower() for name in state.members}
