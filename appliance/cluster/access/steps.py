"""Apply the commands about access, and follow what other commands mean for it."""

from collections.abc import Iterator

from appliance.cluster.access import keys
from appliance.cluster.access.commands import AccessCommand, BindKey, RolesChecked
from appliance.cluster.access.values import SINCE_FORMAT
from appliance.cluster.commands import Command, DropApiToken, InviteMember, Recovered, RemoveMember
from appliance.cluster.records import Change, Event
from appliance.cluster.state import ClusterState
from appliance.frozen import replace

_TOKENS_KEPT = 100
_SUMMARY_LIMIT = 1000


def step(state: ClusterState, command: AccessCommand) -> ClusterState | str:
    if isinstance(command, BindKey):
        return keys.bind(state, command)
    if state.access.unchecked_epoch != command.epoch or not command.epoch:
        return f"epoch.moved: the roles of epoch {command.epoch} do not wait for a check"
    summary = command.summary[:_SUMMARY_LIMIT]
    return replace(state, access=replace(state.access, unchecked_epoch=0, roles_summary=summary))


def settled(before: ClusterState, command: Command, after: ClusterState) -> ClusterState:
    if after.format < SINCE_FORMAT:
        return after
    access = after.access
    if isinstance(command, RemoveMember) and command.node in after.removed:
        # The last step of a synchronous standby's removal has no time of its own.
        at = command.order.at or next((event.at for event in reversed(before.events) if event.at), "")
        access = keys.revoke(before, command.node, at).access
    elif isinstance(command, DropApiToken):
        dropped = (token for token in before.api_tokens if token.id == command.id)
        access = replace(access, revoked_tokens=(*access.revoked_tokens, *dropped)[-_TOKENS_KEPT:])
    elif isinstance(command, Recovered):
        # The lost majority may have bound other keys.
        access = replace(access, keys={}, last_known_keys={**access.last_known_keys, **access.keys})
    if after.standby is not None:
        unchecked_epoch = 0  # it has the roles of its source
    elif _went_back(before, after):
        unchecked_epoch = after.history[-1].epoch
    else:
        unchecked_epoch = access.unchecked_epoch
    if unchecked_epoch != access.unchecked_epoch:
        access = replace(access, unchecked_epoch=unchecked_epoch, roles_summary="")
    return after if access is after.access else replace(after, access=access)


def _went_back(before: ClusterState, after: ClusterState) -> bool:
    if after.epoch == before.epoch or not after.history:
        return False
    entry = after.history[-1]
    return entry.epoch == after.epoch and entry.change in {Change.RESTORE, Change.ROLLBACK}


def events_of(before: ClusterState, command: AccessCommand | InviteMember) -> Iterator[Event]:
    match command:
        case InviteMember(token=token, order=order):
            text = f"a join token for {token.member} was created"
            yield Event(0, order.at, "member.invited", token.member, text, order.requester, order.reason)
        case BindKey(member=name) if (old := before.access.keys.get(name)) and old.key != command.binding.key:
            text = f"{name} has a new key; the previous one is revoked"
            yield Event(0, command.at, "member.key_changed", name, text)
        case RolesChecked(summary=summary) if summary:
            yield Event(0, command.at, "roles.withdrawn", "", summary[:_SUMMARY_LIMIT])
        case _:
            pass
