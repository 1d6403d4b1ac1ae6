"""What a site adds to its link messages once all of its members can log it (R25)."""

from collections.abc import Mapping

from appliance.cluster.sites import settings
from appliance.cluster.sites.roles import follows
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.election.eligibility import leader_candidates
from appliance.ha.model.linked.link_messages import SETTINGS, Answer, Watch
from appliance.ha.model.linked.links import SiteSlots
from appliance.ha.model.predicates import primary_report
from appliance.ha.model.reports import FRESH_S, ReportSeen
from appliance.ha.slots.sites import MOST_SLOTS


def copied(state: ClusterState) -> tuple[int, ...]:
    return state.site.copy.version if state.site is not None and state.site.copy is not None else ()


def in_watch(state: ClusterState, watch: Watch) -> Watch:
    return replace(watch, capabilities=(SETTINGS,), copied=copied(state))


def in_answer(state: ClusterState, watch: Watch, answer: Answer) -> Answer:
    if state.site is None or answer.progress is None:
        return answer
    sends = SETTINGS in watch.capabilities and not follows(state) and watch.copied < settings.version_of(state)
    progress = replace(
        answer.progress,
        lossless=state.site.lossless,
        unconfirmed=state.site.unconfirmed,
        settings=settings.copy_of(state) if sends else None,
        copied=copied(state),
        conflict=settings.conflict(state),
    )
    return replace(answer, progress=progress, capabilities=(SETTINGS,))


def slots_of(state: ClusterState, reports: Mapping[str, ReportSeen], index: int) -> SiteSlots | None:
    if state.site is None:
        return None
    fresh = {name: seen for name, seen in reports.items() if seen.age_s <= FRESH_S}
    slots, kept = SiteSlots((state.site.term.number, state.recovery.number, index)), state.logical_slots.kept
    if follows(state):
        found = [fresh[name].report.logical for name in leader_candidates(state, fresh)]
        names = frozenset(kept if found else ()).intersection(*(each.ready(state) if each else () for each in found))
        creating = any(seen.report.logical and seen.report.logical.creating for seen in fresh.values())
        return replace(slots, ready=frozenset(kept[name].id for name in names), creating=creating)
    slots = replace(slots, kept=tuple(sorted(kept.values(), key=lambda slot: (slot.number, slot.name))[:MOST_SLOTS]))
    primary, ids = primary_report(state, fresh) if state.primary else None, {slot.id for slot in slots.kept}
    if primary is None or primary.logical is None:
        return slots
    report = replace(primary.logical, copies=tuple(copy for copy in primary.logical.copies if copy.id in ids), seeds=())
    return replace(
        slots, report=report, address=state.members[primary.node].postgres, next_xid=primary.vitals.transactions
    )
