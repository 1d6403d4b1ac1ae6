"""The second repository has the same rules, jobs and views as the first."""

from appliance.cluster.backup.values import SECOND_SUFFIX
from appliance.frozen import replace
from appliance.status.snapshot import NodeSnapshot


def of_repository(snapshot: NodeSnapshot, *, second: bool) -> NodeSnapshot:
    """Return the snapshot as it would be if the chosen repository were the only one."""
    if not second:
        return snapshot
    backups, policy = snapshot.state.backups, snapshot.policy.backup
    retired = tuple(replace(old, name=old.name + SECOND_SUFFIX) for old in backups.retired)
    own = replace(policy, enabled=backups.second is not None, keep_days=policy.second_keep_days)
    state = replace(snapshot.state, backups=replace(backups.of(second=True), retired=retired))
    return replace(snapshot, state=state, policy=replace(snapshot.policy, backup=own))
