"""An operator who sends requests of all features to the real request handler of a site's Raft leader."""

from functools import partial

from appliance.cluster.backup.values import RestorePlan, Target
from appliance.cluster.links.card import card_of
from appliance.cluster.links.values import Link, LinkKind
from appliance.cluster.records import RestartWish
from appliance.features.backup.rules.admission import BackupRequest, DrillRequest, RestoreRequest
from appliance.features.backup.rules.messages import BackupAnswer, ResolveTarget
from appliance.features.link import token
from appliance.features.link.messages import Accept, Declined, LinkError
from appliance.features.link.rules.admission import AcceptRequest, InviteRequest, RemoveRequest
from appliance.features.sites.rules.admission import ForceRequest, SiteSwitchover
from appliance.features.slots.rules.admission import DropSlot
from appliance.features.upgrade.rules.admission import UpgradeRequest
from appliance.features.upgrade.rules.messages import CheckUpgrade, UpgradeChecked
from appliance.ha.leader.operator_request import OperatorRequest
from appliance.ha.model import requests
from appliance.ha.model.declared import AskObjects, FoundObject, FoundObjects
from appliance.node.leader.request_handler import RequestHandler
from appliance.node.runtime.rpc import Examine, Examined, decode, encode
from tests.simulation.features.ledger import rows_of
from tests.simulation.features.remote import done
from tests.simulation.features.services import BACKUP, database_of


def parameters(**values):
    return {"postgresql": {"parameters": values}}


BACKUPS = {"backup": {"enabled": True}, **parameters(archive_timeout=None)}
NO_BACKUPS = {"backup": {"enabled": False}, **parameters(archive_timeout="60s")}
SLOT = {
    "slots": {"feed": {"type": "logical", "database": "postgres", "plugin": "pgoutput"}},
    **parameters(wal_level="logical"),
}
NO_SLOT = {"slots": None, **parameters(wal_level=None)}
PATCHES = (
    BACKUPS,
    NO_BACKUPS,
    SLOT,
    NO_SLOT,
    {"synchronous_mode": "on"},
    {"synchronous_mode": "quorum", "synchronous_node_count": 1, "synchronous_mode_strict": False},
    {"synchronous_node_count": 2},
    {"synchronous_mode_strict": True},
    {"synchronous_mode_strict": None},
    {"failsafe_mode": True},
    {"failover": {"fencing": "lease"}, "failsafe_mode": None},
)


class Waiting:
    """The replica as a request's thread uses it: simulated time passes while that waits."""

    def __init__(self, world, replica):
        self._world, self._replica = world, replica
        self.view, self.status = replica.view, replica.status
        self.barrier, self.propose = partial(self._wait, replica.barrier), partial(self._wait, replica.propose)

    def _wait(self, call, *arguments):
        future = call(*arguments)
        while not future.done():
            self._world.wait(0.01)
        return future

    def request(self, name, payload, _limit_s):
        match decode(payload):
            case Examine():
                answer = Examined("simulated")
            case CheckUpgrade():
                answer = UpgradeChecked()
            case ResolveTarget(stanza=stanza, target=target):
                answer = BackupAnswer(plan=RestorePlan(stanza, target, BACKUP, 1, (), 0, 16 << 20))
            case AskObjects(paths=paths):
                oid = database_of(self._world.hosts[name].directory.wal)
                self._world.checks.drops.add((self._replica.world, oid))
                answer = FoundObjects(tuple(FoundObject(path, oid) for path in paths if oid))
            case _:
                answer = BackupAnswer()
        return done(encode(answer))


class Operator:
    def __init__(self, world, random):
        self.world, self._random, self._number = world, random, 0

    @property
    def next_id(self):
        return f"r{self._number + 1}"

    def ask(self, request, site=None, *, dry_run=False):
        world, site, name = self.world, site or self.world.active, self.next_id
        self._number += 1
        world.until(site.leader, "there is no Raft leader")
        node = site.leader().host.node
        handler = RequestHandler(
            Waiting(world, node.replica),
            node.coordinator.reports,
            serving={"link_accept": node.links}.get,
            linked=node.site_lease.linked,
            on_defect=node.loop.defects.record,
        )
        world.clock.host = node.host
        answer = handler.handle(OperatorRequest(name, "operator", request, dry_run=dry_run))
        world.tell("operator", f"{name} at {site.name}: {request!s:.200}: {answer.outcome} {answer.message}")
        world.count(f"{answer.outcome} {request.kind}")
        return answer

    def configure(self, patch, site=None):
        return self.ask(requests.Configure(patch), site)

    def insist(self, reached, request, site):
        """Repeat a request that must succeed once the faults have ended."""

        def attempt():
            if not reached():
                self.ask(request, site)
                self.world.wait(1.0)
            return reached()

        self.world.until(attempt, f"{site.name} does not accept {request}")

    def draw(self):
        """Prefer what the state allows, and leave it to the admission to refuse the rest."""
        state, alone = self.world.active.state, self.world.other is None
        weights = {
            self.change_config: 3,
            self.roll_config_back: 1,
            self.declare: 2,
            self.routine: 3,
            self.restore: 2,
            self.upgrade: 4 * (alone and state.upgrade is None),
            self.end_upgrade: 0.2 if state.upgrade is None else 12,
            self.link: 2 * (state.site is None and state.upgrade is None),
            self.change_site: 5 * (state.site is not None),
            self.lose_site: 1 * (state.site is not None),
            self.unlink: 2 * (not alone),
            self.migrate: 6 * (not alone and state.site is None),
        }
        self._random.choices(tuple(weights), tuple(weights.values()))[0]()

    def change_config(self):
        self.configure(self._random.choice(PATCHES), self._random.choice(self.world.sites))

    def roll_config_back(self):
        state = self.world.active.state
        documents = [c.document for c in state.configs if "standby_cluster" not in c.document]
        self.ask(requests.Configure(self._random.choice(documents or [{}]), whole=True))

    def declare(self):
        site = self._random.choice(self.world.sites)
        for absent in (False, True)[: self._random.choice((1, 2, 2))]:
            self.configure({"databases": {"shop": {"absent": absent}}}, site)
            self.world.wait(0.0 if absent else 1.0)

    def routine(self):
        site = self._random.choice(self.world.sites)
        member = self._random.choice(sorted(site.hosts))
        choices = (
            requests.Switchover(allow_slot_loss=True),
            requests.Failover(member),
            requests.Restart(RestartWish((member,))),
            requests.Reinit(member),
            requests.Pause(self.world.now_s + 5),
            requests.Maintain(member, True, self.world.now_s + 10),
            BackupRequest(),
            DrillRequest(),
            DropSlot("feed", reset=True),
            *(requests.Cancel(operation.id) for operation in site.state.under_way * 6),
        )
        self.ask(self._random.choice(choices), site)

    def restore(self):
        world = self.world
        self.configure(BACKUPS)
        world.wait(1.0)
        site, name = world.active, self.next_id
        primary = site.primary()
        if primary is None or primary is not world.checks.writer:
            return
        site.targets[name] = target = primary.directory.snapshot()
        wal = target.wal
        wal.lose(self._random.randint(len(wal.records) // 2 + 1, len(wal.records)))
        wal.parents = {timeline: wal.parents[timeline] for timeline in wal.line(wal.timeline)[:-1]}
        world.checks.restores[name] = rows_of(wal)
        self.ask(RestoreRequest(Target("name", name=name), delta=self._random.random() < 0.3), site)

    def upgrade(self):
        major, kept = self.world.checks.writer.directory.major, self._random.choice((None, None, None, ""))
        self.ask(UpgradeRequest("start", major + 1, kept, patch=self._random.choice(({}, parameters(jit="off")))))

    def end_upgrade(self):
        if self._random.random() < 0.6:
            self.world.until(lambda: not self.world.active.state.under_way, "the operation does not end")
            self._random.choice((self.change_config, self.declare, self.routine))()
        if self._random.random() < 0.25:
            self.ask(UpgradeRequest("finish"))
        else:
            self.roll_back(allow_data_loss=self._random.random() < 0.7)

    def roll_back(self, *, allow_data_loss):
        if allow_data_loss:
            self.world.checks.rollbacks.add(self.next_id)
        return self.ask(UpgradeRequest("rollback", allow_data_loss=allow_data_loss))

    def link(self):
        world = self.world
        world.settle()
        own, other, name = world.active, world.other or world.add_site(), self.next_id
        invitation = Link(name, LinkKind.SITE, "", digest=token.digest("secret"), expires_unix_s=1e9)
        self.insist(lambda: name in own.state.links, InviteRequest(invitation), own)
        accept = AcceptRequest(name, LinkKind.SITE, "secret", card_of(own.state, 0, name))
        self.insist(lambda: name in other.state.links, accept, other)
        self.bootstrap(other, standby_of=own.name)

    def bootstrap(self, site, **options):
        self.insist(lambda: site.state.initialised, requests.Bootstrap(min(site.hosts), site.name, **options), site)

    def present_token(self, ticket, card, *, dry_run):
        leader = self.world.active.leader()
        if leader is None or (link := leader.view().state.links.get(ticket.link)) is None:
            raise LinkError("no member answers")
        links = leader.host.node.links
        leader.host.node.port.propose = Waiting(self.world, leader).propose
        answer = links._handle(link, Accept(ticket.secret, card, dry_run))
        if isinstance(answer, Declined):
            raise LinkError(answer.reason)
        return answer.card

    def change_site(self):
        world, other = self.world, self.world.other
        if self._random.random() < 0.6:
            self.ask(SiteSwitchover(other.name))
        elif self.ask(ForceRequest(promote=True), other).outcome in {"accepted", "unknown"}:
            world.checks.forced = other

    def lose_site(self):
        world = self.world
        world.settle()
        old, new = world.active, world.other
        old.shut_off()
        world.checks.forced = new
        self.insist(lambda: new.state.site.term.owner == new.name, ForceRequest(True, old.name), new)
        world.until(lambda: world.active is new, f"{new.name} accepts no writes")
        old.switch_on()

    def unlink(self):
        """Make the other site an ordinary standby cluster, or give that up."""
        world = self.world
        world.settle()
        own, other = world.active, world.other
        if own.state.site is None:
            world.sites.remove(other)
            other.shut_off()
            return
        self.insist(lambda: "backup" not in other.state.config.document, requests.Configure(NO_BACKUPS), other)
        self.insist(lambda: other.state.site is None, RemoveRequest(own.name), other)
        self.insist(lambda: own.state.site is None, RemoveRequest(other.name), own)

    def migrate(self):
        """Demote the cluster, and then promote its standby cluster. No loss is accepted."""
        world = self.world
        world.settle()
        old, new = world.active, world.other
        source = {"host": [new.address(name).partition(":")[0] for name in new.hosts]}
        self.insist(lambda: not old.state.logical_slots.kept, requests.Configure(NO_SLOT), old)
        self.insist(lambda: old.state.standby, requests.Configure({**NO_BACKUPS, "standby_cluster": source}), old)
        world.until(lambda: old.state.standby_leader, f"{old.name} is not demoted")
        end, leader = old.state.standby.end, lambda: new.hosts[new.state.appointment.node].directory.wal
        world.until(lambda: end is None or leader().end_lsn > end.lsn, f"{new.name} does not get the last WAL")
        self.insist(lambda: new.state.standby is None, requests.Configure({"standby_cluster": None}), new)
        world.until(lambda: world.active is new, f"{new.name} accepts no writes")
        world.count("migrated")
