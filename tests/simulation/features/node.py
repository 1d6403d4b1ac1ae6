"""A simulated node process with the features that `node/daemon.py` wires into a real one."""

from contextlib import ExitStack, contextmanager
from threading import Thread
from types import SimpleNamespace
from unittest.mock import patch

from appliance.cluster.sites.roles import peer_source
from appliance.cluster.standby.values import SOURCE
from appliance.features.link import client
from appliance.features.link import service as links
from appliance.features.sites import service as sites
from appliance.frozen import replace
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.backup.restore_actions import InstallRestored
from appliance.ha.model.reports import CertificateSeen
from appliance.node.agent import action_handlers, site_lease
from appliance.node.features.service import Node as Parts
from appliance.node.leader import coordinator, request_handler
from appliance.node.runtime.cluster_access import ClusterAccess
from appliance.node.source import watch
from appliance.status.findings import findings
from tests.simulation.cluster import node as core
from tests.simulation.cluster import reader
from tests.simulation.features import remote, services
from tests.simulation.raft.checks import Violation

SERVICES_S = 0.5


@contextmanager
def lent(world):
    clock = world.clock
    wall = {"wall_s": lambda: world.now_s, "wall_time": lambda *_: "2026-01-01T00:00:00.000Z"}
    replacements = {
        coordinator: wall,
        request_handler: {**wall, "time": SimpleNamespace(monotonic=lambda: world.now_s, sleep=world.wait)},
        links: {**wall, "boottime_s": clock, "Watcher": remote.Watcher},
        client: {"boottime_s": clock, "accept": world.operator.present_token},
        Thread: {"start": _no_thread},
        sites: {"boottime_s": clock, "linked_login": lambda *_: clock.host, "hosts": remote},
        site_lease: {"boottime_s": clock},
        sites.PasswordFetch: {"plan": lambda *_: ()},
        watch: {
            "boottime_s": clock,
            "login_of": lambda *_: SimpleNamespace(linked=True, rewind_user="rewinds"),
            "read_history": lambda _, timeline: remote.history_of(clock.host.directory.wal, timeline),
            "real_histories": lambda _, above: {n for n in clock.host.directory.wal.parents if n > above},
        },
    }
    with core.lent(clock), ExitStack() as stack, patch.dict(action_handlers.HANDLERS, {InstallRestored: _install}):
        for target, names in replacements.items():
            stack.enter_context(patch.multiple(target, **names))
        yield


def _no_thread(thread):
    raise Violation(f"the thread {thread.name} would leave the simulation")


def _install(action, context):
    host = context.local.host
    services.install(host, host.staged[action.incarnation])
    return True


class Local(core.Local):
    config, binaries = None, SimpleNamespace(major=0)

    def __init__(self, world, host, guard, mortal):
        super().__init__(world, host, guard, mortal)
        self.source = remote.SourceWatch(host)

    def _named(self, source):
        return remote.name_at(self.source.address) if source == SOURCE else source

    def conf(self, state, source):
        return super().conf(state, self._named(source))

    def initialise(self, state, policy):
        if (source := peer_source(state)) is None:
            super().initialise(state, policy)
        elif (server := remote.best_server(self.host, source.addresses)) is not None:
            self._begin("clone", server.host.name)

    def _begin(self, kind, source, timeline=0):
        super()._begin(kind, self._named(source), timeline)

    def create_slot(self, name):
        super().create_slot(name)
        self.world.slots |= {name}

    def mend_roles(self, credentials):
        """Simulated servers have no roles."""

    def advance_slots(self, targets):
        """Simulated servers remove no WAL."""


class Reader(reader.Reader):
    def server(self, state, guard, limit_s):
        return replace(super().server(state, guard, limit_s), upgrade=self.host.node.upgrades.observe())

    def upkeep(self, context, seen):
        wal = self.host.directory.wal
        archived = Archived(wal.timeline, wal.end_lsn) if context.policy.backup.enabled else None
        return replace(super().upkeep(context, seen), archived=archived)

    def with_features(self, context, seen):
        state, reports = context.state, context.reports
        seen = replace(seen, linked=self.host.node.site_lease.observe(state, seen, reports))
        return replace(seen, source=self._local.source.observe(state, context.policy, seen, reports, 16 << 20, ""))


class Node(core.Node):
    make_local, make_reader = Local, Reader

    def __init__(self, world, host):
        super().__init__(world, host)
        self.upgrades = services.Upgrades(self)
        self.port, self.snapshot = SimpleNamespace(view=self.replica.view), None
        self.site_lease = lease = remote.SiteLease(self)
        shared = (SimpleNamespace(tls=None), SimpleNamespace(emit=self._emit), ClusterAccess(self.port), self.local)
        parts = Parts(*shared, lease, self.wake, self.coordinator.reports, None)
        self.links = remote.Links(parts, self)
        self.sites = sites.SiteService(parts, self)
        self.findings = ()
        self.later(SERVICES_S, self._serve)

    def _linked(self, state):
        return self.site_lease.planned(state)

    def _lease_limit_s(self):
        return self.site_lease.limit_s()

    def service(self, feature):
        return self.links if feature == "link" else self.sites

    def later(self, delay_s, action, *arguments):
        """Run the action as a thread of this process."""

        def run():
            if self.alive and self.world.now_s < self.host.agent_stands_until_s:
                self.later(SERVICES_S, action, *arguments)
            elif self.alive:
                self.world.clock.host = self.host
                action(*arguments)

        self.world.schedule.after(delay_s, run)

    def _amend(self, report):
        return replace(report, certificate=CertificateSeen("2099-01-01T00:00:00Z"))

    def _publish(self, snapshot):
        step, self._pending_actions.upgrade_step = self._pending_actions.upgrade_step, None
        if step is not None:
            self.upgrades.start(step, self.loop.snapshots.round.view.state)

    def _serve(self):
        self.later(SERVICES_S, self._serve)
        if (present := self.loop.snapshots.present(self.host.clock())) is None:
            return
        self.snapshot, self.site_lease.policy = present.snapshot, present.policy
        for job in (*self.links.plan(self.snapshot), *self.sites.plan(self.snapshot)):
            job.run(lambda: True)
        self.findings = findings(present)
        simulated = (services.backups, services.declarations, services.logical_slots, services.withdrawals)
        for service in simulated if present.in_contact() else ():
            for command in service(self, present.snapshot):
                self.world.propose(self.replica, command)
