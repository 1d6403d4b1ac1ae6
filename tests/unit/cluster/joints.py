"""Clusters at the start of a joint operation, with the commands that each would apply alone."""

from appliance.cluster.backup.commands import Restored, RestoreStaged
from appliance.cluster.codec import encode_command
from appliance.cluster.commands import AdvanceOperation
from appliance.cluster.joint.commands import BeginJoint, ReachBarrier
from appliance.cluster.joint.roles import leading_link, peers
from appliance.cluster.joint.values import DRAINED, QUIET, SETTLED, Joint, JointKind, Standing
from appliance.cluster.links.commands import EndLink
from appliance.cluster.records import Phase
from appliance.frozen import replace
from tests.unit.cluster import citus, sites, upgrades
from tests.unit.cluster.backups import RELEASE, STAGED, after, enabled, restore
from tests.unit.cluster.building import AT


def begin(present, kind, command):
    links, leads = tuple(link.id for link in peers(present)), leading_link(present) is None
    return BeginJoint(Joint(kind, Standing(command.id), leads, links, 0.0), encode_command(command).decode())


def begun(present, kind, command):
    return after(present, begin(present, kind, command))


def _groups():
    return after(citus.coordinator(), EndLink("group2", True)), citus.worker()


def citus_restore():
    steps = (RestoreStaged("r1", STAGED, AT), RELEASE, Restored("r1", AT), ReachBarrier("r1", SETTLED))
    steps += (AdvanceOperation("r1", Phase.DONE, AT, "done"),)
    return [(begun(enabled(each), JointKind.RESTORE, restore()), steps) for each in _groups()]


def _upgrading(present):
    first = upgrades.COMMANDS[0]
    plan = replace(first.plan, document=present.config.document, primary=present.primary or "")
    return begun(present, JointKind.UPGRADE, replace(first, plan=plan, epoch=present.epoch))


def citus_upgrade():
    steps = (*upgrades.COMMANDS[1:8], *(ReachBarrier("u", barrier) for barrier in (DRAINED, QUIET, SETTLED)))
    return [(_upgrading(each), steps) for each in _groups()]


def site_upgrade():
    return [(_upgrading(each), upgrades.COMMANDS[1:8]) for each in (sites.linked(), sites.following())]
