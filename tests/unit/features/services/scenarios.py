"""One piece of work for each real service. Only SQL, child processes and connections are scripted.

Each scripted call and each proposal is an action. `on_action` runs after its effect, before the service has its result.
"""

import math
from contextlib import nullcontext, suppress
from types import SimpleNamespace

from appliance.cluster.archive_replay import values as replay_values
from appliance.cluster.archive_replay.values import ArchiveEnd
from appliance.cluster.declared.values import Drop
from appliance.cluster.links.card import card_of
from appliance.cluster.links.commands import NoteCard
from appliance.cluster.records import Config, Phase
from appliance.cluster.upgrade.values import Stage
from appliance.cluster.values import Election, Position
from appliance.features.activity import sql as activity_sql
from appliance.features.activity.messages import KeepSummary
from appliance.features.activity.rules.sample import Totals
from appliance.features.adopt.rules.survey import AskSurvey
from appliance.features.adopt.runtime import service as adoption
from appliance.features.archive_replay import service as replay_service
from appliance.features.backup.jobs.specs import Result
from appliance.features.backup.runtime import tasks
from appliance.features.backup.runtime.archive import ArchiveWatch
from appliance.features.backup.runtime.context import Context
from appliance.features.citus.runtime import catalog, locks, session
from appliance.features.citus.runtime.keeper import Keeper
from appliance.features.citus.runtime.recovery import Recovery
from appliance.features.declared import catalog as declared_catalog
from appliance.features.declared import converge
from appliance.features.declared.converge import Round
from appliance.features.integrity import service as integrity
from appliance.features.link import client, token
from appliance.features.link.messages import Accept, AskPasswords, LinkError, Passwords
from appliance.features.prewarm import blocks
from appliance.features.registry import FEATURES
from appliance.features.router import service as router
from appliance.features.sessions import service as sessions
from appliance.features.sites import service as site_service
from appliance.features.slots.rules.copies import LocalSlot
from appliance.features.slots.runtime import sql
from appliance.features.standby import demotion
from appliance.features.tune import service as tune
from appliance.features.tune.rules.proposal import read_survey
from appliance.features.upgrade.runtime.host import Host
from appliance.features.withdrawals import catalog as withdrawal_catalog
from appliance.features.withdrawals import rules as withdrawal_rules
from appliance.frozen import replace
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.linked.citus import CitusReport, NodeRow
from appliance.ha.model.linked.link_messages import Answer
from appliance.ha.model.linked.links import DOWN_S, Progress
from appliance.ha.model.observation import LeaseSeen
from appliance.ha.model.pooling.session_module import PINS_SINCE_REVISION, SessionModuleSeen
from appliance.ha.model.upgrade import UpgradeStep
from appliance.node.instance import upgrade_steps
from appliance.node.instance.citus_access import Access
from appliance.node.runtime.rpc import decode
from appliance.node.slots import marks
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.config.scram import shows
from appliance.postgres.wal.timeline_history import TimelineSwitch
from tests.harness.features import Driver
from tests.unit.api.building import LSN, published, seen, state
from tests.unit.cluster import backups, citus, sites, upgrades
from tests.unit.cluster.backups import after
from tests.unit.features.activity.building import row_queue
from tests.unit.features.slots.building import OID, SPEC


class Scenario(Driver):
    """The node pg1."""

    feature: str
    primary_only = frozenset()
    """the actions that need the role of the primary"""
    prewarm_interval = "off"
    samples_activity = False

    def __init__(self, monkeypatch, directory):
        self.patch, self.actions, self.on_action = monkeypatch.setattr, [], lambda _: None
        tls = {name: str(directory / name) for name in ("ca", "cert", "key")}
        postgresql = {"prewarm_interval": self.prewarm_interval}
        features = [each for each in FEATURES if self.samples_activity or each.name != "activity"]
        features = [each for each in features if each.name != "integrity" or self.feature == "integrity"]
        super().__init__(monkeypatch, directory, published(), features, tls=tls, postgresql=postgresql)
        self.patch(client.Connection, "open", self.connect)
        self.patch(client, "time", SimpleNamespace(sleep=lambda _: None))
        self.local.passwords.keep(Credentials.generate())
        self.set_up()

    @property
    def state(self):
        return self.snapshot.state

    @property
    def service(self):
        return self.scheduler.service(self.feature)

    def act(self, action, result=None):
        self.actions.append(action)
        self.on_action(action)
        return result

    def script(self, owner, name, result=None):
        self.patch(owner, name, lambda *_, **__: self.act(name, result))

    def propose(self, command, limit_s):
        return self.act(type(command).__name__, super().propose(command, limit_s))

    def connect(self, *_):
        raise LinkError("connection refused")

    def tick(self):
        """Do what the core and the other members do in the meantime."""

    def work(self, seconds):
        for _ in range(2 * seconds):
            self.tick()
            self.run(0.5)

    def finish(self):
        for _ in range(90):
            self.work(1)
            if self.is_done() and not self.failures:
                return
        raise AssertionError(f"not finished: {self.actions[-5:]} {self.report.alerts} {self.events[-2:]}")

    def elect(self, member):
        epoch = self.state.epoch + 1
        self.change(epoch=epoch, appointment=replace(self.state.appointment, node=member, epoch=epoch))
        self.snapshot = seen(self.snapshot, lease=LeaseSeen(epoch, 5.5) if member == "pg1" else None)
        self.iterate()

    def members_report(self, **fields):
        reports = {n: replace(each, report=replace(each.report, **fields)) for n, each in self.snapshot.reports.items()}
        self.snapshot = replace(self.snapshot, reports=reports)


class Prewarm(Scenario):
    """List the primary's cached blocks."""

    feature, primary_only, prewarm_interval = "prewarm", frozenset({"dump"}), "2s"

    def set_up(self):
        self.script(blocks, "databases", [blocks.Database("5", "app", "public")])
        self.script(blocks, "dump")
        self.script(blocks, "load", 7)

    def is_done(self):
        return self.actions.count("dump") >= 2


class Declared(Scenario):
    """Generate and set a password, and record that a database was dropped."""

    feature, primary_only = "declared", frozenset({"read", "ALTER ROLE", "EndDrops"})
    verifier, standbys_fetch = "", True

    def set_up(self):
        document = {"roles": {"shop": {"password": "generated"}}, "databases": {"old": {"absent": True}}}
        self.change(state(config=Config(4, document), drops=(Drop(("databases", "old"), "16400", 4),)))
        self.patch(declared_catalog, "path_for_triggers", nullcontext)
        self.patch(converge, "ask_long", self._alter)
        self.patch(Round, "run", lambda work, _: self._round(work))

    def _round(self, work):
        self.last_round = self.act("read", work)
        work._settle(SimpleNamespace(wire=None), lambda: work._password_steps({"shop": self.verifier}))
        work.ended = list(work.drops)

    def _alter(self, wire, statement):
        self.verifier = statement.split("'")[1]
        self.act("ALTER ROLE")

    def tick(self):
        if self.standbys_fetch:
            self.members_report(passwords_at=self.local.passwords.credentials.rotated_at)

    @property
    def password(self):
        return Credentials.load(self.config.credentials_file).roles.get("shop", "")

    def is_done(self):
        report = self.report.declared
        is_current = report and (report.epoch, report.failures) == (self.state.epoch, ())
        return is_current and not self.state.drops and shows(self.verifier, self.password)


class Backup(Scenario):
    """Take a backup and record it."""

    feature, primary_only = "backup", frozenset({"start"})

    def set_up(self):
        self.change(after(backups.enabled(state()), backups.backup()))
        self.members_report(archived=Archived(2, LSN))
        self.child = SimpleNamespace(running=False, ok=True, seconds=1.0, phase="", done_bytes=0, total_bytes=0)
        job = SimpleNamespace(
            poll=lambda: self.act("poll", self.child), make_adoptable=lambda *_: None, kill=lambda: self.act("kill")
        )
        self.script(tasks, "prepare")
        self.script(Context, "start", job)
        self.patch(Context, "result", lambda *_: Result(catalog=backups.CATALOG))
        self.script(ArchiveWatch, "step")

    def is_done(self):
        return [operation.phase for operation in self.state.operations] == [Phase.DONE]


class Slots(Scenario):
    """Adopt a logical slot that a client has created."""

    feature = "slots"

    def set_up(self):
        self.snapshot = seen(
            self.snapshot, directory=replace(self.snapshot.observation.directory, incarnation="inc-pg1")
        )
        self.snapshot = seen(
            self.snapshot, logical=replace(self.snapshot.observation.logical, present=frozenset({"cdc"}))
        )
        self.snapshot = replace(self.snapshot, report=replace(self.snapshot.report, postmaster_start=""))
        self.directory = marks.slot_directory(self.local.data_dir, "cdc")
        self.directory.mkdir(parents=True)
        self.patch(sql, "poll", self._poll)
        self.patch(sql, "session", lambda *_: nullcontext())
        self.script(sql.Session, "load")
        self.script(sql, "end_workers")

    def _poll(self, *_):
        slot = LocalSlot("cdc", SPEC, OID, LSN, LSN, read=True, mark=marks.read_mark(self.directory))
        return self.act("poll", sql.Polled(False, LSN, {OID: "app"}, {"cdc": slot}, frozenset(), {}, {}, None))

    def is_done(self):
        slots, report = self.state.logical_slots, self.report.logical
        assert slots.adoptions <= 1
        return report and slots.kept and [copy.id for copy in report.copies] == [marks.read_mark(self.directory).id]


class Link(Scenario):
    """Accept the token of the other site, and get its confirmation of the term."""

    feature, peer_answer = "link", Answer(sites.card(2), "1", current=True, confirmed=1)

    def set_up(self):
        invitation = replace(sites.INVITATION.link, digest=token.digest("secret"), expires_unix_s=1e12)
        self.change(sites.invited(), links={sites.SITE: invitation})
        self.script(site_service.hosts, "choose", SimpleNamespace(writable=True, address="10.0.2.4:5432"))

    def present(self, secret):
        return self.service._handle(self.state.links[sites.SITE], Accept(secret, replace(sites.card(), site=None)))

    def tick(self):
        if self.state.site is None:
            with suppress(KeyError):  # the other site tries again
                self.present("secret")
        linked = self.site_lease.observe(self.state, published("pg2").observation, {})
        self.snapshot = seen(self.snapshot, linked=linked)

    def connect(self, *_):
        connection = nullcontext(SimpleNamespace(opened_s=math.inf, ask=self.peer_answers))
        connection.key = ""
        return connection

    def peer_answers(self, watch, *_):
        if watch.known:  # one answer for each connection, so that the job returns
            raise LinkError("the connection was closed")
        return self.act("watch", self.peer_answer)

    def is_done(self):
        return self.state.site is not None and self.site_lease.limit_s() > self.now_s


class Sites(Link):
    """In the standby site, probe the other site while the link is down, and then fetch its passwords."""

    feature, theirs = "sites", Credentials.generate().stamped()

    def set_up(self):
        super().set_up()
        self.change(sites.following(), appointment=state().appointment)
        card = replace(sites.card(3, self.state.site.term), primary="pg4")
        self.peer_answer = Answer(card, "1", current=True, progress=Progress(passwords_at=self.theirs.rotated_at))
        self.up_s = self.now_s + DOWN_S + 2

    def peer_answers(self, question, *_):
        if isinstance(question, AskPasswords):
            return self.act("passwords", Passwords(self.theirs.to_json()))
        if question.known or self.now_s < self.up_s:
            raise LinkError("the connection was closed")
        return self.peer_answer

    def is_done(self):
        return Credentials.load(self.config.credentials_file) == self.theirs


class Citus(Scenario):
    """On a new primary of the coordinator, record the epoch, and follow a failover of group 1."""

    feature, primary_only = "citus", frozenset({"NoteGroup", "COMMIT", "_log_in", "step"})

    def set_up(self):
        self.change(citus.coordinator())
        facts = self.state.citus.facts
        self.change(citus=replace(self.state.citus, facts=replace(facts, epoch=3, restored_timeline=0)))
        places = ((group, *each) for group in range(3) for each in ((1, "primary"), (2, "secondary")))
        self.rows = {
            n: NodeRow("app", n, g, role, f"10.0.{g}.{host}", 5432) for n, (g, host, role) in enumerate(places)
        }
        self.worker_has("pg2", "pg1", 5)
        self.patch(session, "Session", self._session)
        self.patch(catalog, "node_rows", lambda _: list(self.rows.values()))
        self.patch(locks, "begin", lambda *_: None)
        self.patch(Keeper, "_set_up", lambda *_: ["app"])
        self.patch(Keeper, "_examined", lambda keeper, facts, *_: self._examined(keeper, facts))
        self.script(locks, "forced")
        self.script(Keeper, "_log_in", facts.trust)
        self.script(Recovery, "step", 5.0)
        self.script(Access, "resolve")

    def worker_has(self, primary, secondary, epoch):
        group = citus.group(1, trust=self.state.citus.facts.trust, joined=True, epoch=epoch, secondary=secondary)
        self.worker = replace(group, epoch=epoch, appointment=replace(group.appointment, node=primary, epoch=epoch))
        self.change(after(self.state, NoteCard("group1", card_of(self.worker, 10 * epoch, ""))))

    def _examined(self, keeper, facts):
        keeper._read = self.now_s, CitusReport(tuple(self.rows.values()))
        return facts

    def _session(self, *_):
        updated = {}

        def ask(statement, *parameters):
            if parameters:
                number, host, port = parameters
                updated[number] = replace(self.rows[number], host=host, port=port)
            if statement == "COMMIT" or "citus_update_node" in statement:
                self.rows |= updated
                updated.clear()
                self.act("COMMIT")

        wire = SimpleNamespace(closed=False)
        return SimpleNamespace(database="app", ask=ask, set_local=lambda *_: None, close=updated.clear, wire=wire)

    @property
    def hosts(self):
        """The primary and the secondary of group 1 in pg_dist_node."""
        return [row.host for row in self.rows.values() if row.group == 1]

    def is_done(self):
        is_open = self.state.citus.facts.epoch == self.state.epoch
        return is_open and self.report.citus and self.hosts == ["10.0.1.2", "10.0.1.1"]


class Upgrade(Scenario):
    """Prepare and convert the data directory. The core's thread for a step runs inline."""

    feature, wanted = "upgrade", (UpgradeStep.PREPARE, UpgradeStep.CONVERT)

    def set_up(self):
        self.change(upgrades.in_stage(Stage.CONVERT))
        inline = SimpleNamespace(Thread=lambda target, args, **_: SimpleNamespace(start=lambda: target(*args)))
        self.patch(upgrade_steps, "threading", inline)
        self.patch(Host, "programs", lambda *_: self.local.binaries)
        self.patch(Host, "run", lambda _host, _spec, continues: self._child(continues))

    def _child(self, continues):
        self.continues = continues
        self.act(self.steps.observe().step)

    def restart(self):
        super().restart()
        self.steps = upgrade_steps.UpgradeSteps(self.config, self.scheduler.call, self, self._wake)

    def _left(self):
        found = self.steps.observe()
        return [step for step in self.wanted if found is None or step not in found.record.done]

    def tick(self):
        for step in self._left()[:1]:
            self.steps.start(step, self.state)

    def is_done(self):
        return not self._left()


class Adopt(Scenario):
    """Answer the survey of a member without data."""

    feature, checks = "adopt", ()

    def set_up(self):
        survey = adoption.survey
        self.patch(adoption, "survey", lambda *arguments: self.act("survey", survey(*arguments)))

    def tick(self):
        with suppress(KeyError):  # the operator tries again
            self.checks = self.checks or decode(self.scheduler.answer("pg2", AskSurvey())).checks

    def is_done(self):
        return [(check.code, check.ok) for check in self.checks] == [("adopt.server", True)]


class Standby(Scenario):
    """Compare this primary with a source that was promoted earlier."""

    feature, detail = "standby", ""

    def set_up(self):
        source = demotion.hosts.Server("10.0.2.4:5432", 2, (TimelineSwitch(1, 1000),), 5000, writable=True)
        self.script(demotion.hosts, "choose", source)

    def tick(self):
        question = demotion.CompareSource(("10.0.2.4:5432",), "", Position(1, 1100))
        with suppress(KeyError):  # the operator tries again
            self.detail = self.detail or decode(self.scheduler.answer("pg2", question)).detail

    def is_done(self):
        return self.detail.startswith("DISCARDS 100 ")


class Integrity(Scenario):
    """Start a scheduled verify, and record its result."""

    feature, primary_only = "integrity", frozenset({"BeginPageCheck", "verify", "EndPageCheck"})

    def set_up(self):
        self.script(integrity, "verify", integrity.Result(True, "no damage", complete=True))
        self.change(config=Config(2, {**self.state.config.document, "integrity": {"verify": "hourly"}}))

    def is_done(self):
        return self.state.integrity.last_verify is not None


class Withdrawals(Scenario):
    """Check the roles after a restore, with another member's record."""

    feature, primary_only = "withdrawals", frozenset({"RolesChecked"})

    def set_up(self):
        roles = withdrawal_rules.Roles(frozenset({("bob", "EXISTS")}))
        self.script(withdrawal_catalog, "digest_and_lsn", ("digest", LSN))
        self.script(withdrawal_catalog, "read_roles", (roles, {}))
        self.script(withdrawal_catalog, "withdraw")
        self.answers[withdrawal_rules.AskRolesRecord] = lambda *_: self.act("fetch", b"")
        self.change(access=replace(self.state.access, unchecked_epoch=self.state.epoch))

    def is_done(self):
        return not self.state.access.unchecked_epoch


class Activity(Scenario):
    """Sample a lock queue until it is a finding and an event."""

    feature, samples_activity = "activity", True

    def set_up(self):
        totals = Totals(1, 100, (), (), ())
        self.patch(
            activity_sql, "read_sample", lambda *_, **__: self.act("sample", replace(row_queue(3, 20.0), totals=totals))
        )
        self.answers[KeepSummary] = lambda *_: None
        self.snapshot = replace(self.snapshot, raft=replace(self.snapshot.raft, role="leader"))

    def tick(self):
        alerts = tuple(each for each in dict.fromkeys(self.report.alerts) if each.code != "feature.failed")
        report = replace(self.snapshot.report, load=self.report.load, alerts=alerts)
        self.snapshot = replace(self.snapshot, report=report)

    def is_done(self):
        return "locks.queue" in [each.code for each in self.state.open_findings]


class Tune(Scenario):
    """Describe this member's host."""

    feature, host = "tune", None

    def set_up(self):
        self.patch(tune, "has_lz4", lambda _: True)
        self.patch(tune.server, "survey", lambda _, host, *__: self.act("survey", tune.Survey(host)))

    def tick(self):
        with suppress(KeyError):  # the operator tries again
            self.host = self.host or read_survey(self.scheduler.answer("pg2", tune.AskHost())).host

    def is_done(self):
        return self.host is not None


class Router(Scenario):
    """Name the roles that a new token may have."""

    feature, answer = "router", b""

    def set_up(self):
        self.script(router, "read_verifiers", {"app": "SCRAM-SHA-256$secret"})

    def tick(self):
        with suppress(KeyError):  # the operator tries again
            self.answer = self.answer or self.scheduler.answer("pg2", router.AskRouters(invitation=True))

    def is_done(self):
        return b'{"app":""}' in self.answer


class Sessions(Scenario):
    """Report the pinned clients of this member's server."""

    feature = "sessions"

    def set_up(self):
        pinned = {("app", "app", "listen"): 1}
        self.script(sessions, "read_counts", {"pinned": pinned, "refused": {}})
        module = SessionModuleSeen(loaded=True, revision=PINS_SINCE_REVISION)
        self.snapshot = replace(self.snapshot, report=replace(self.snapshot.report, session_module=module))
        self.members_report(has_pooler=True)

    def is_done(self):
        return self.report.pooled_clients is not None and len(self.report.pooled_clients.pinned) == 1


class ArchiveReplay(Scenario):
    """Search the archive before a forced promotion, and record its end."""

    feature = "archive_replay"

    def set_up(self):
        self.script(replay_service.archive_search, "search_archives", replay_service.Search(ArchiveEnd()))
        epoch = self.state.epoch + 1
        replay = replay_values.ArchiveReplay(self.state.appointment.epoch, epoch, "pg1", Position(1, LSN))
        self.change(epoch=epoch, election=Election(epoch, "forced"), archive_replay=replay)

    def is_done(self):
        return self.state.archive_replay.found is not None


WITH_JOBS = (Integrity, Prewarm, Declared, Backup, Slots, Link, Sites, Citus, Withdrawals, Sessions)
ALL = (*WITH_JOBS, Upgrade, Adopt, Standby, Tune, Router, Activity, ArchiveReplay)
