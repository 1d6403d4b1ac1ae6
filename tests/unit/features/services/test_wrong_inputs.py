"""The services delete and revoke nothing because of an input that is wrong, old or missing."""

import time
from types import SimpleNamespace

import pytest

from appliance.cluster.backup.values import Artifact, RetiredStanza
from appliance.cluster.citus.commands import NoteGroup
from appliance.cluster.links.card import card_of
from appliance.cluster.links.commands import NoteCard
from appliance.cluster.records import OperationKind, RouterToken, RouterTokenTerms
from appliance.features.activity.history import History
from appliance.features.backup.recovery import keeper, opened
from appliance.features.backup.runtime import archive
from appliance.features.backup.runtime.tasks import expiry_of
from appliance.features.citus.runtime import registration
from appliance.features.citus.runtime.keeper import Keeper
from appliance.features.link.messages import AskPasswords, LinkError, Passwords
from appliance.features.slots.runtime import sql
from appliance.frozen import replace
from appliance.ha.model.backup.archiving import Archived
from appliance.ha.model.logical_slots import LogicalReport
from appliance.ha.model.observation import PlaceSeen, StorageSeen
from appliance.postgres.config.credentials import Credentials
from tests.unit.api.building import LSN, instance, seen
from tests.unit.cluster.backups import after, enabled
from tests.unit.features.services.scenarios import Activity, Backup, Citus, Router, Sites, Slots
from tests.unit.features.slots.building import OID
from tests.unit.node.features.test_majority_clock import MONTH_S, NOW_S, with_clocks

DAY_S = 86400
CLOCKS = pytest.mark.parametrize(
    ("measured_s", "expires"),
    [((MONTH_S, 0, 0), False), ((), False), ((0, 0, 0), True)],
    ids=["this clock is a month ahead", "the clocks are not compared", "a month has passed"],
)


@CLOCKS
def test_a_router_token_is_revoked_by_the_time_of_most_members(begin, measured_s, expires):
    node = begin(Router)
    terms = {"id": RouterTokenTerms("admin", "", (), expires_unix_s=NOW_S + DAY_S)}
    node.change(router_tokens=(RouterToken("id", "app", "digest", ("app",)),), router_token_terms=terms)
    node.snapshot = with_clocks(node.snapshot, MONTH_S, *measured_s)
    node.scripts = {"router hub": lambda _: 60.0, "router roles": lambda _: 60.0}
    node.run(1)
    assert [token.revoked for token in node.state.router_tokens] == [expires]


def keeping(node, artifact):
    node.change(backups=replace(node.state.backups, artifacts=(artifact,)))
    node.run()
    return node.service._context


@CLOCKS
def test_stanzas_and_result_files_expire_by_the_time_of_most_members(begin, measured_s, expires):
    node = begin(Backup)
    node.change(backups=replace(node.state.backups, retired=(RetiredStanza("old", NOW_S),)))
    node.snapshot = with_clocks(node.snapshot, MONTH_S, *measured_s)
    node.patch(keeper, "lacks_space", lambda _: False)
    context = keeping(node, Artifact("find", "files", "pg1", NOW_S + DAY_S))
    assert expiry_of(node.snapshot, context.clock).stanzas == ("old",) * expires
    assert bool(node.state.backups.artifacts) is not expires


@CLOCKS
def test_the_history_is_pruned_by_the_time_of_most_members(begin, measured_s, expires):
    node = begin(Activity)
    (directory := node.config.state_dir / "activity").mkdir()
    (file := History(directory)._file(NOW_S)).touch()
    node.snapshot = with_clocks(node.snapshot, MONTH_S, *measured_s)
    node.patch(time, "time", lambda: NOW_S + MONTH_S)
    node.work(30)
    assert (len(list(directory.iterdir())), file.exists()) == (2 - expires, not expires)


@pytest.mark.parametrize("record", ["\0\0\0", "{}", '{"plan": 1}'])
def test_an_open_copy_with_a_damaged_record_is_closed_and_delays_no_task(begin, record):
    node = begin(Backup)
    node.patch(opened, "_postmaster", lambda _: 1)
    node.patch(keeper.Removal, "step", lambda *_: None)
    node.run()
    site = node.service._context.site
    site.open_work_dir.mkdir(parents=True)
    (site.open_work_dir / "opened.json").write_text(record)
    keeping(node, Artifact("open", "copy", "pg1", NOW_S + DAY_S))
    assert (node.failures, node.state.backups.artifacts) == ([], ())


@pytest.mark.parametrize(("kind", "drops"), [(OperationKind.RESTORE, False), (OperationKind.BACKUP, True)])
def test_the_drop_of_an_unfinished_load_never_holds_up_a_restore(begin, kind, drops):
    node = begin(Backup)
    node.script(keeper, "drop_staging")
    node.scripts["backup"] = lambda _: 60.0
    context = keeping(node, Artifact("load", "database", "pg1", NOW_S + DAY_S))
    keeper.tidy(context, node.snapshot, SimpleNamespace(id="own", kind=kind), keeper.Removal())
    assert ("drop_staging" in node.actions) is drops


@pytest.mark.parametrize(
    ("lost", "forgets"),
    [("by a drop", True), ("during a restart", False), ("old report", False), ("no report of slots", False)],
)
def test_a_slot_that_a_standby_has_lost_is_dropped_elsewhere_only_after_a_clients_drop(begin, lost, forgets):
    node = begin(Slots)
    node.patch(type(node.local), "binaries", replace(node.local.binaries, major=17))
    node.finish()
    node.elect("pg2")
    node.snapshot = seen(node.snapshot, instance=instance(primary=False))
    node.members_report(logical=None if lost == "no report of slots" else LogicalReport(2))
    if lost == "old report":
        reports = {name: replace(each, age_s=60.0) for name, each in node.snapshot.reports.items()}
        node.snapshot = replace(node.snapshot, reports=reports)
    elif lost == "during a restart":
        node.snapshot = seen(node.snapshot, postmaster=replace(node.snapshot.observation.postmaster, started="later"))
    node.patch(sql, "poll", lambda *_: sql.Polled(True, LSN, {OID: "app"}, {}, frozenset(), {}, {}, None))
    node.work(3)
    assert (node.failures, not node.state.logical_slots.kept) == ([], forgets)


@pytest.mark.parametrize("has_data", [False, True])
def test_a_worker_that_the_coordinator_has_forgotten_is_added_only_without_tables(begin, has_data):
    node = begin(Citus)
    node.finish()
    worker = after(node.worker, NoteGroup(replace(node.worker.citus.facts, has_data=has_data)))
    node.change(after(node.state, NoteCard("group1", card_of(worker, 99, ""))))
    node.rows = {number: row for number, row in node.rows.items() if row.group != 1}

    def perform(_session, step):
        node.rows[len(node.rows) + 10] = replace(node.rows[0], group=step.group, role=step.role, host=step.address[0])
        return "citus.row_added", ""

    node.patch(registration, "_perform", perform)
    node.work(15)
    assert bool(node.hosts) is not has_data
    assert any("Citus would drop" in alert.message for alert in node.report.alerts) is has_data


@pytest.mark.parametrize("answer", ["", "{}", "\0", LinkError("timed out")])
def test_a_standby_site_keeps_its_passwords_without_a_valid_answer(begin, answer):
    class Garbled(Sites):
        def peer_answers(self, question, *rest):
            if not isinstance(question, AskPasswords):
                return super().peer_answers(question, *rest)
            if isinstance(answer, LinkError):
                raise answer
            return Passwords(answer)

    node = begin(Garbled)
    before = Credentials.load(node.config.credentials_file)
    node.work(20)
    assert Credentials.load(node.config.credentials_file) == before
    assert "link.passwords" in [alert.code for alert in node.report.alerts]


@pytest.mark.parametrize(
    ("doubt", "drops"),
    [
        ("", True),
        ("the gap is not recorded", False),
        ("the archived position is unknown", False),
        ("the free space is unknown", False),
        ("pg_control is unreadable", False),
        ("something else fills the disk", False),
    ],
)
def test_unarchived_wal_is_dropped_only_when_every_input_says_so(begin, doubt, drops):
    node = begin(Backup)
    node.scripts["backup"] = lambda _: 60.0
    node.change(enabled(settings={"when_full": "drop_wal"}))
    archived_lsn = (5 << 30) - 8 if doubt == "something else fills the disk" else LSN
    disk = PlaceSeen() if doubt == "the free space is unknown" else PlaceSeen(free_bytes=1, total_bytes=10 << 30)
    node.snapshot = seen(
        node.snapshot,
        instance=replace(node.snapshot.observation.instance, lsn=5 << 30),
        archived=None if doubt == "the archived position is unknown" else Archived(2, archived_lsn),
        storage=StorageSeen(disk),
    )
    control = None if doubt == "pg_control is unreadable" else SimpleNamespace(wal_segment_bytes=1 << 24)
    node.patch(archive, "inspect", lambda *_: SimpleNamespace(control=control))
    node.script(archive.ArchiveStatus, "settle")
    node.loses = "request" if doubt == "the gap is not recorded" else ""
    node.run()
    (node.service._context.wal_dir / "archive_status").mkdir(parents=True)
    archive.drop_wal(node.service._context)
    assert ("settle" in node.actions, bool(node.state.backups.catalog.gaps)) == (drops, drops)


@pytest.mark.parametrize(
    ("primary", "resolved", "ended"),
    [
        ("new", {"old": ("10.0.0.1",), "new": ("10.0.0.2",)}, ["10.0.0.1"]),
        ("new", {"old": ("10.0.0.1",), "new": ("10.0.0.1",)}, []),
        ("new", {"new": ("10.0.0.2",)}, []),
        ("old", {"old": ("10.0.0.1",)}, []),
        ("old", {}, []),
    ],
)
def test_only_the_sessions_of_a_replaced_citus_primary_are_ended(primary, resolved, ended):
    addresses = []
    session = SimpleNamespace(database="app", ask=lambda _, address: addresses.append(address))
    citus_keeper = Keeper(SimpleNamespace(config=None, rows_changed=list), SimpleNamespace(resolved=resolved), str)
    for host in ("old", primary):
        citus_keeper._follow(session, {(host, 5432)})
    assert addresses == ended
