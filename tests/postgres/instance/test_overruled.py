"""What others tell a running PostgreSQL about the appliance's own settings lasts until its node's next look."""

import signal
import subprocess
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

from appliance.cluster.config import Policy
from appliance.cluster.state import ClusterState
from appliance.cluster.values import Appointment, LeaseStatus, Member, NodeRole, Position, SyncSet, SyncVersion
from appliance.config.model import NodeConfig
from appliance.guard.client import Exited, GuardStatus, Postmaster
from appliance.ha.model.observation import Notes
from appliance.node.instance.manager import LocalPostgres
from appliance.postgres.datadir.logical_slots import logical_slots
from appliance.postgres.datadir.tablespaces import make_missing
from appliance.postgres.util.errors import PostgresError
from tests.harness.observer import observer_of

NAMES = 'ANY 1 ("pg2", "pg3")'
STATE = ClusterState(
    sync=(SyncVersion(3, 1, SyncSet(1, frozenset({"pg2", "pg3"}))),),
    appointment=Appointment(1, "pg1", "", 1, Position(1, 0), opened=True),
    lease=LeaseStatus.HELD,
)


class Node:
    """Observer and files of a node, beside a guard that does what a guard would do."""

    def __init__(self, one):
        section = {"listen": f"127.0.0.1:{one.port}", "data_dir": str(one.data_dir), "socket_dir": str(one.root)}
        document = {"name": one.name, "cluster": "c", "members": {one.name: "127.0.0.1:7400"}}
        config = NodeConfig.read(document | {"state_dir": str(one.root), "postgresql": section})
        guard = SimpleNamespace(reload=self.reload, clean=lambda data_dir: None, start_postgres=self.start)
        self.one, self.reloads = one, 0
        self.local = LocalPostgres(config, one.binaries, guard, one.monitor)
        me = Member(one.name, NodeRole.DATA, "127.0.0.1:7400", "http://127.0.0.1:8008", f"127.0.0.1:{one.port}")
        self.observer = observer_of(me, self.local)
        postmaster = Postmaster(one.process.pid, 0.0, one.data_dir)
        self.status = GuardStatus(1, 1, True, postmaster, False, None, None, None, None)

    def reload(self):
        self.reloads += 1
        self.one.process.send_signal(signal.SIGHUP)

    def start(self, argv, *, env, data_dir, log_file, deadline):
        with log_file.open("ab") as log:
            self.one.process = subprocess.Popen(argv, env=env, stdout=log, stderr=log, start_new_session=True)

    def poll(self):
        return self.observer.poll(STATE, Policy(), self.status, Notes(), None, None, {})

    def round(self):
        """What it took back, or None when there was nothing to do."""
        return self.local.files.apply_settings(STATE, Policy(), "") if self.poll().settings_changed else None

    def rests(self):
        """Until PostgreSQL has loaded all, and a look finds nothing to do."""
        until_s = time.monotonic() + 10
        while self.round() is not None or self.one.seen().sync_version not in {0, 3}:
            assert time.monotonic() < until_s
            time.sleep(0.05)
        time.sleep(0.1)
        assert self.round() is None


@pytest.fixture
def node(primary):
    one = Node(primary)
    one.round()
    primary.until(lambda seen: seen.sync_version == 3)
    one.rests()
    assert primary.value("SHOW synchronous_standby_names") == NAMES
    return one


def somebody_reloads(one):
    before = one.value("SELECT pg_conf_load_time()")
    one.sql("SELECT pg_reload_conf()")
    one.until(lambda seen: one.value("SELECT pg_conf_load_time()") != before)


@pytest.mark.parametrize(
    ("name", "value", "ours"),
    [("synchronous_standby_names", "", NAMES), ("fsync", "off", "on"), ("full_page_writes", "off", "on")],
)
def test_r8_what_alter_system_sets_on_a_running_primary_is_taken_back_at_the_next_look(node, name, value, ours):
    node.one.sql(f"ALTER SYSTEM SET {name} = '{value}'")
    somebody_reloads(node.one)
    assert node.one.value(f"SHOW {name}") == value
    assert node.round() == (name,)
    node.one.until(lambda seen: node.one.value(f"SHOW {name}") == ours)
    node.rests()


def test_r8_a_line_behind_the_include_wins_until_the_next_look(node):
    path = node.one.data_dir / "postgresql.conf"
    with path.open("a") as file:
        file.write("synchronous_standby_names = ''\nwork_mem = '5MB'")
    somebody_reloads(node.one)
    assert node.one.value("SHOW synchronous_standby_names") == ""
    assert node.round() == ("postgresql.conf",)
    node.one.until(lambda seen: node.one.value("SHOW synchronous_standby_names") == NAMES)
    node.rests()
    assert node.one.value("SHOW work_mem") == "5MB", "the user's own lines stay"
    assert path.read_text().count("include 'appliance.conf'") == 1


@pytest.mark.parametrize("check_s", [60, 0], ids=["before the check for a refusal", "after it"])
def test_r8_what_is_loaded_and_stands_in_no_file_any_more_is_loaded_anew_once(node, monkeypatch, check_s):
    monkeypatch.setattr("appliance.node.instance.settings_files.RELOAD_CHECK_S", check_s)
    node.one.sql("ALTER SYSTEM SET synchronous_standby_names = ''")
    somebody_reloads(node.one)
    node.one.sql("ALTER SYSTEM RESET synchronous_standby_names")
    before = node.reloads
    assert node.round() == ()
    node.one.until(lambda seen: seen.sync_version == 3)
    node.rests()
    assert node.reloads == before + 1


@pytest.mark.parametrize(
    ("name", "value"), [("appliance.sync_version", "7"), ("appliance.sync_names", "x"), ("appliance.admits", "off")]
)
def test_r8_a_setting_of_a_role_that_hides_what_is_loaded_costs_one_reload_and_the_names_are_watched(node, name, value):
    one = node.one
    one.sql(f"ALTER ROLE postgres SET {name} = '{value}'")
    one.monitor.close()
    before = node.reloads
    for _ in range(3):
        somebody_reloads(one)
        node.round()
    assert node.reloads == before + 1
    one.sql("ALTER SYSTEM SET synchronous_standby_names = ''")
    somebody_reloads(one)
    one.sql("ALTER SYSTEM RESET synchronous_standby_names")
    assert node.round() == ()
    one.until(lambda seen: one.value("SHOW synchronous_standby_names") == NAMES)


def test_an_idle_look_reads_no_file(node, monkeypatch):
    monkeypatch.setattr(node.local.files, "settings_differ", lambda *_: pytest.fail("it compared"))
    for _ in range(3):
        assert node.round() is None


@pytest.mark.parametrize(
    ("name", "value"), [("primary_conninfo", "host=elsewhere"), ("restore_command", "cp /archive/%f %p")]
)
def test_r6_a_source_of_wal_that_somebody_gave_a_detached_standby_shows_and_is_taken_back(pair, name, value):
    standby = pair[1]
    standby.follow(None)
    node = Node(standby)
    node.rests()
    assert not node.poll().instance.other_source
    standby.sql(f"ALTER SYSTEM SET {name} = '{value}'")
    somebody_reloads(standby)
    seen = node.poll()
    assert seen.instance.other_source
    assert seen.settings_changed
    assert node.round() == (name,)
    standby.until(lambda seen: standby.value(f"SHOW {name}") == "")
    assert not node.poll().instance.other_source


def test_a_standby_that_pauses_because_its_primary_has_more_shows_what_and_a_start_ends_it(pair):
    """Unlike one that a person has paused."""
    primary, standby = pair
    node = Node(standby)
    standby.sql("SELECT pg_wal_replay_pause()")
    standby.until(lambda seen: seen.replay_paused)
    assert node.poll().instance.too_small == ()
    standby.sql("SELECT pg_wal_replay_resume()")
    primary.settings = replace(primary.settings, parameters={"max_connections": "130", "max_wal_senders": "40"})
    primary.stop()
    primary.start()
    standby.until(lambda seen: seen.replay_paused)
    assert node.poll().instance.too_small == ("max_connections", "max_wal_senders")
    standby.stop()
    standby.start(standby=True)
    standby.caught_up(primary)
    assert Node(standby).poll().instance.too_small == ()


def test_a_logical_slot_keeps_wal_level_logical_since_postgresql_would_not_start_otherwise(primary):
    primary.settings = replace(primary.settings, parameters={"wal_level": "logical"})
    primary.stop()
    primary.start()
    primary.monitor.create_slot("physical")
    primary.sql("SELECT pg_create_logical_replication_slot('feed', 'pgoutput')")
    node = Node(primary)
    primary.stop()
    assert logical_slots(primary.data_dir) == ("feed",)
    needs_logical = primary.binaries.major < 19
    assert node.local.server.start_standby(STATE, Policy(), "") == (("feed",) if needs_logical else ())
    primary.until(lambda seen: seen.in_recovery)
    assert primary.value("SHOW wal_level") == ("logical" if needs_logical else "replica")
    primary.sql("SELECT pg_drop_replication_slot('feed')")
    assert "wal_level" not in node.local.desired.settings(STATE, Policy(), "").parameters


def test_the_directory_of_a_new_tablespace_is_made_where_it_can_be(primary):
    """Elsewhere it was made by hand before CREATE TABLESPACE; here replay ends PostgreSQL, at every start."""
    place = primary.root / "space"
    place.mkdir()
    primary.sql(f"CREATE TABLESPACE space LOCATION '{place}'")
    primary.sql("DROP TABLESPACE space")
    place.rmdir()
    node = Node(primary)
    primary.crash()
    node.local.server.start_standby(STATE, Policy(), "")
    assert primary.process.wait(20) == 1
    node.status = replace(node.status, postmaster=None, last_exit=Exited(primary.process.pid, 1, None, True))
    assert "Create this directory for the tablespace" in node.poll().failed_start.error
    node.local.server.start_standby(STATE, Policy(), "")
    primary.until(lambda seen: seen.in_recovery)
    assert place.is_dir()


def test_the_directory_of_a_tablespace_that_has_data_is_never_made_anew(primary):
    """It may not be mounted just now."""
    place = primary.root / "space"
    place.mkdir()
    primary.sql(f"CREATE TABLESPACE space LOCATION '{place}'")
    node = Node(primary)
    primary.crash()
    place.rename(primary.root / "elsewhere")
    with pytest.raises(PostgresError, match=f"has no data in {place}; mount its volume"):
        node.local.server.start_standby(STATE, Policy(), "")
    error = f'directory "{place}" does not exist (Create this directory for the tablespace before restarting)'
    assert make_missing(primary.data_dir, error) is None
    assert not place.exists()
