"""Apply the commands of Citus groups, and check the links and configurations of such a group."""

from collections.abc import Iterator, Mapping
from typing import assert_never

from appliance.cluster.citus.commands import AcknowledgeRestores, ChangeRemoval, CitusCommand, NoteGroup, NoteRebalance
from appliance.cluster.citus.groups import (
    MOST_WORKERS,
    is_listed,
    linked_groups,
    lone_restores,
    own_group,
    removal_stage,
)
from appliance.cluster.citus.values import COORDINATOR, CitusCard, Facts, RemovalStage
from appliance.cluster.commands import Command
from appliance.cluster.config import Policy
from appliance.cluster.joint.roles import is_joint
from appliance.cluster.links.commands import UseInvitation
from appliance.cluster.links.values import Card, Link, LinkKind
from appliance.cluster.records import Event
from appliance.cluster.state import ClusterState
from appliance.cluster.upgrade.commands import BeginUpgrade
from appliance.frozen import replace

NOT_CONFIGURED = "citus.disabled: this cluster is not a Citus group; set citus.group and citus.database"
NO_RESTORE = "citus.unknown: no group has a restore to acknowledge; see `appliance citus status`"


def step(state: ClusterState, command: CitusCommand) -> ClusterState | str:
    if own_group(state) is None:
        return NOT_CONFIGURED
    match command:
        case NoteGroup(facts):
            if state.primary is None or state.appointment is None or state.appointment.epoch != facts.epoch:
                return f"epoch.moved: epoch {facts.epoch} is not the current epoch"
            return replace(state, citus=replace(state.citus, facts=facts))
        case ChangeRemoval(before, after):
            if state.citus.removal != before:
                return "citus.busy: the removal of a group has started or changed; see `appliance citus status`"
            if after is not None and after.link not in {link.id for link in linked_groups(state).values()}:
                return f"link.unknown: there is no link {after.link}"
            return replace(state, citus=replace(state.citus, removal=after))
        case NoteRebalance(jobs):
            return replace(state, citus=replace(state.citus, jobs=jobs))
        case AcknowledgeRestores(timelines):
            if not timelines or not timelines.items() <= lone_restores(state).items():
                return NO_RESTORE
            return _acknowledged(state, timelines)
        case _:
            assert_never(command)


def _acknowledged(state: ClusterState, timelines: Mapping[str, int]) -> ClusterState:
    return replace(state, citus=replace(state.citus, acknowledged={**state.citus.acknowledged, **timelines}))


def after_linking(before: ClusterState, after: ClusterState) -> ClusterState:
    """A restore splits no transaction if it preceded the group's membership in the Citus cluster."""
    if after.format < AcknowledgeRestores.since_format or not (restores := lone_restores(after)):
        return after
    workers = {*linked_groups(before), *before.citus.facts.registered} - {COORDINATOR}
    new = {link.peer for number, link in linked_groups(after).items() if number not in workers}
    return _acknowledged(after, {name: n for name, n in restores.items() if name in new or not workers})


def unheld(state: ClusterState, operation: str) -> ClusterState:
    kept = {each.id for each in state.operations if not each.phase.ended} & {*state.citus.unheld, operation}
    return replace(state, citus=replace(state.citus, unheld=frozenset(kept)))


def blocks(state: ClusterState, command: Command) -> str | None:
    if isinstance(command, BeginUpgrade) and own_group(state) is not None and not is_joint(state, command.id):
        return "citus.unsupported: a major upgrade of a Citus group is not supported, as it would lose Citus' metadata"
    return groups_fixed(state) if isinstance(command, ChangeRemoval | UseInvitation) else None


def groups_fixed(state: ClusterState) -> str | None:
    if own_group(state) is not None and state.joint is not None and (state.upgrade or not state.joint.ended):
        return "citus.busy: the groups cannot change during a restore or an unfinished upgrade; finish that first"
    return None


def config_refused(state: ClusterState, policy: Policy) -> str | None:
    """The other groups depend on a linked group's number."""
    upgrading = state.upgrade is not None and own_group(state) is None
    if policy.citus is not None and (state.site is not None or upgrading):
        return "citus: a cluster with a linked site or an unfinished major upgrade cannot become a Citus group"
    if linked_groups(state) and (policy.citus is None or policy.citus.group != own_group(state)):
        return (
            "citus: a linked group cannot change its number or remove this section; see `appliance citus remove --help`"
        )
    return None


def not_coordinator(state: ClusterState) -> str | None:
    own = own_group(state)
    if own == COORDINATOR:
        return None
    return NOT_CONFIGURED if own is None else f"citus.worker: this is worker group {own}; run this at the coordinator"


def invitation_refused(state: ClusterState, link: Link) -> str | None:
    if link.kind is not LinkKind.CITUS:
        return _other_kind_refused(state)
    if not link.peer or link.peer == state.name:
        return "link.name: name the worker's cluster, which needs another name than the coordinator's"
    if len({other.peer for other in state.links.values()} | {link.peer}) > MOST_WORKERS:
        return f"citus.unsupported: the limit of {MOST_WORKERS} worker groups and invitations is reached"
    return not_coordinator(state) or _not_ready(state.name, state.citus.facts)


def _other_kind_refused(state: ClusterState) -> str | None:
    return None if own_group(state) is None else "citus.unsupported: a Citus group cannot be linked to another site"


def _not_ready(name: str, facts: Facts) -> str | None:
    hint = "see `appliance status` there"
    return None if facts.databases else f"citus.not_ready: the primary of {name} has not set up Citus yet; {hint}"


def link_refused(state: ClusterState, kind: LinkKind, card: Card) -> str | None:
    """Both ends run these checks."""
    own, peer = own_group(state), card.citus
    if kind is not LinkKind.CITUS:
        return _other_kind_refused(state)
    if own is None or peer is None:
        return NOT_CONFIGURED if own is None else f"citus.disabled: {card.cluster} is not a Citus group"
    if (own == COORDINATOR) is (peer.group == COORDINATOR):
        return (
            f"citus.group: {state.name} is group {own} and {card.cluster} is group {peer.group}, but exactly one"
            " of them must be the coordinator, group 0; change citus.group"
        )
    unready = _not_ready(state.name, state.citus.facts) or _not_ready(card.cluster, peer.facts)
    return unready or _number_refused(state, card.cluster, peer) or difference(state, card)


def _number_refused(state: ClusterState, name: str, peer: CitusCard) -> str | None:
    for number, link in linked_groups(state).items():
        if (number == peer.group) is not (link.peer == name):
            remedy = "see `appliance link remove --help`" if number == COORDINATOR else f"change citus.group in {name}"
            return f"citus.group: group {number} is already linked, as {link.peer}; {remedy}"
        if link.peer == name and removal_stage(state, link.id) is not None:
            return f"citus.busy: {name} is being removed; see `appliance citus status`"
    if peer.group in state.citus.facts.registered and not peer.facts.joined:
        return (
            f"citus.group: pg_dist_node already has group {peer.group}, and {name} does not have its data; change"
            f" citus.group in {name}"
        )
    if peer.group not in state.citus.facts.registered and peer.facts.has_data:
        return f"citus.not_empty: {name} has Citus tables of its own, which Citus would drop; add an empty group"
    return None


def difference(state: ClusterState, card: Card) -> str | None:
    """Compare the versions and databases of this group and a peer."""
    own, peer = state.citus.facts, card.citus.facts if card.citus is not None else Facts()
    for code, what, here, there in (
        ("citus.version", "PostgreSQL", own.postgresql, peer.postgresql),
        ("citus.version", "Citus", own.citus, peer.citus),
        ("citus.databases", "the Citus databases", ", ".join(own.databases), ", ".join(peer.databases)),
    ):
        if here != there:
            return f"{code}: {state.name} has {what} {here}, but {card.cluster} has {there}; all groups need the same"
    return None


def unlinked(state: ClusterState, link: Link, *, stopped: bool) -> ClusterState | str:
    """End an accepted link. Without it, a group that holds shards could not be reached."""
    stage, is_coordinator = removal_stage(state, link.id), own_group(state) == COORDINATOR
    if not stopped and (stage is not RemovalStage.UNLINKING if is_coordinator else is_listed(state)):
        worker = link.peer if is_coordinator else state.name
        return (
            f"citus.registered: {worker} may hold shards; run `appliance citus remove {worker}` at the coordinator, or"
            f" confirm with --stopped {link.peer} that {link.peer} is powered off"
        )
    links = {name: other for name, other in state.links.items() if name != link.id}
    return replace(state, links=links, citus=replace(state.citus, removal=None) if stage else state.citus)


def events_of(command: CitusCommand, after: ClusterState) -> Iterator[Event]:
    match command:
        case ChangeRemoval(order=order) if (removal := command.after or command.before) is not None:
            peer = after.links[removal.link].peer
            text = f"removal of worker group {peer}: {removal.stage if command.after else 'cancelled'}"
            yield Event(0, order.at, "citus.removal", peer, text, order.requester, order.reason)
        case NoteRebalance(jobs, stopped, order) if jobs:
            text = f"the rebalance of {', '.join(sorted(jobs))} is {'stopped' if stopped else 'started'}"
            yield Event(0, order.at, "citus.rebalance", "", text, order.requester, order.reason)
        case AcknowledgeRestores(timelines, order):
            text = f"the restore of {', '.join(sorted(timelines))} is acknowledged"
            yield Event(0, order.at, "citus.acknowledged", "", text, order.requester, order.reason)
        case _:
            return
