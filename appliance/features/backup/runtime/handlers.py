"""Start the jobs that replace this member's data directory. The control loop observes them like a clone."""

from appliance.features.backup.host import prepare, prepare_for, site_of
from appliance.features.backup.jobs import specs
from appliance.features.backup.runtime.context import MODULE, listing_of
from appliance.frozen import replace
from appliance.ha.agent.replacement import has_consent
from appliance.ha.model.backup.restore_actions import InstallRestored, RestoreFirst, RestoreStandby
from appliance.node.agent.action_context import ActionContext, Handlers
from appliance.node.runtime.local_state import new_incarnation
from appliance.postgres.jobs.specs import encode


def _launch(context: ActionContext, kind: str, spec: specs.Spec, repository_time_s: int = 0) -> bool:
    site = site_of(context.local.config, context.local.binaries, context.policy)
    site = replace(site, repository_time_s=repository_time_s)
    context.local.jobs.launch(kind, MODULE, specs.encode(site, spec))
    return True


def _restore_first(action: RestoreFirst, context: ActionContext) -> bool:
    prepare_for(context.local.config, action.plan.stanza)
    first = context.local.builder.first_directory(context.state, context.policy)
    spec = specs.CreateFirst(action.plan, encode(first), context.state.backups.damage_allowed)
    return _launch(context, "initialise", spec, context.state.backups.repository_time_s)


def _restore_standby(action: RestoreStandby, context: ActionContext) -> bool:
    state = context.state
    if context.local.passwords.credentials is None and not context.fetch_passwords(state.leader or ""):
        return False
    prepare(context.local.config)
    slot_lsn = state.last_known.lsn if state.last_known is not None else 0
    incarnation = new_incarnation(state.recovery.number)
    # Only `reinit --from backup` has a plan, and it overwrites the directory only with --delta or --in-place.
    consented = action.plan is not None or has_consent(state, context.local.config.name)
    spec = specs.CreateStandby(
        listing_of(state, {}),
        action.plan,
        incarnation,
        delta=action.delta,
        keep_present=action.keep_present,
        slot_lsn=slot_lsn,
        consented=consented,
    )
    return _launch(context, "clone", spec)


def _install(action: InstallRestored, context: ActionContext) -> bool:
    return _launch(context, "install", specs.Install(action.incarnation))


HANDLERS: Handlers = {RestoreFirst: _restore_first, RestoreStandby: _restore_standby, InstallRestored: _install}
