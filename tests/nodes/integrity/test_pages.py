"""R29 on every PostgreSQL version, under pgbench. APPLIANCE_TEST_ROUNDS sets the number of random rounds."""

import itertools
import os
import random
import threading
from pathlib import Path

import pytest

from appliance.features.integrity.session import OutdatedError
from appliance.postgres.jobs.runner import Job
from appliance.postgres.util.binaries import find
from tests.harness.places import fresh_directory
from tests.harness.sweeper import Sweeper
from tests.nodes.integrity.damage import KINDS, PAGE, change_all, damage, digest_query, paths_query, victim_tables
from tests.nodes.integrity.trio import Trio, run_inline
from tests.suite.servers import VARIABLE
from tests.unit.cluster.building import NAMES

pytestmark = pytest.mark.timeout(1800)
SERVERS = [Path(each) for each in os.environ.get(VARIABLE, "").split(":") if each] or [None]
_names = (f"t{number}" for number in itertools.count())


@pytest.fixture(scope="module", params=SERVERS, ids=lambda path: path.parent.name if path else "default")
def _trio(request):
    sweeper = Sweeper(directory := fresh_directory(), ())
    try:
        with pytest.MonkeyPatch.context() as patch, (trio := Trio(directory, find(request.param))).load:
            patch.setattr(Job, "launch", run_inline)
            trio.sql("pg1", "CREATE EXTENSION amcheck")
            yield trio
    finally:
        sweeper.sweep()


@pytest.fixture
def trio(_trio):
    yield _trio
    _trio.before_question = _trio.before_stop = _trio.kill_after = lambda: None
    _trio.stop_mode = lambda: "fast"


class Victims:
    """A table, its index, its TOAST table and a table in a tablespace, all changed once."""

    def __init__(self, trio):
        self.trio, self.name = trio, next(_names)
        trio.sql(trio.primary, victim_tables(self.name))
        self.paths = [path for (path,) in trio.sql(trio.primary, paths_query(self.name))]
        trio.sql(trio.primary, "CHECKPOINT")
        self.old = {path: (trio.data(trio.primary) / path).read_bytes() for path in self.paths}
        trio.sql(trio.primary, change_all(self.name))
        self.rows = self.read(trio.primary)
        trio.sql(trio.primary, f"VACUUM (TRUNCATE off) {self.name}, {self.name}_far")
        trio.flush()

    def read(self, member):
        return self.trio.sql(member, digest_query(self.name, f"{self.name}_far"))

    def damage(self, member, path, kind, block, offset=5000):
        damage(self.trio.data(member) / path, kind, block, self.old.get(path, b""), offset)

    def expect_sound(self):
        for member in NAMES:
            assert self.read(member) == self.rows
            self.trio.sql(member, f"SELECT bt_index_check('{self.name}_n', true)")
        self.drop()

    def drop(self):
        self.trio.sql(self.trio.primary, f"DROP TABLE {self.name}, {self.name}_far")


def standby(trio):
    return min(set(NAMES) - {trio.primary})


def expect_ok(result):
    assert result.ok, result.message


@pytest.mark.parametrize("role", ["standby", "primary"])
def test_each_kind_of_damage_is_found_and_repaired_in_each_kind_of_file(trio, role):
    member, sets = trio.primary if role == "primary" else standby(trio), {kind: Victims(trio) for kind in KINDS}
    expected = {}
    for kind, victims in sets.items():
        for path in victims.paths:
            victims.damage(member, path, kind, 2)
            expected[member, path] = ((KINDS[kind],), -1 if kind == "remove" else 2)
    assert not trio.run("verify").ok
    assert {key: (file.kinds, file.runs[0].first) for key, file in trio.known().items()} == expected
    assert trio.known()[member, victims.paths[2]].relation.endswith(f" of public.{victims.name}")
    expect_ok(trio.run("repair"))
    assert trio.primary != member
    for victims in sets.values():
        victims.expect_sound()


def test_random_damage_and_kills_never_make_a_member_worse(trio):
    for number in range(int(os.environ.get("APPLIANCE_TEST_ROUNDS", "40"))):
        draw, victims = random.Random(f"{trio.binaries.major} {number}"), Victims(trio)
        members, expected = [n for n in NAMES if n != trio.primary or number % 5 == 0], set()
        for path in draw.sample(victims.paths, draw.randint(1, 2)):
            for member in draw.sample(members, draw.choice((1, 1, 1, 2))):
                victims.damage(member, path, draw.choice(list(KINDS)), draw.choice((1, 2, 4)), draw.randrange(8, PAGE))
                expected.add((member, path))
        ((busy,),) = trio.sql(trio.primary, "SELECT pg_relation_filepath('pgbench_accounts')")
        for _ in range(10 * (member != trio.primary)):  # pgbench heals some of them meanwhile
            victims.damage(member, busy, draw.choice(("flip", "zero")), draw.randrange(1600))

        def kill_leader(draw=draw):
            if draw.random() < 0.01:
                raise OutdatedError

        trio.before_question = kill_leader
        trio.kill_after = lambda draw=draw: draw.choice((None, draw.randrange(100), draw.randrange(600)))
        trio.stop_mode = lambda draw=draw: draw.choice(("fast", "immediate"))
        trio.run("verify")
        assert expected <= trio.known().keys() <= {*expected, (member, busy)}, number
        expect_ok(trio.run("repair"))
        victims.expect_sound()


def test_a_page_that_changes_or_goes_during_the_repair_is_not_overwritten(trio):
    victims, member = Victims(trio), standby(trio)
    for path in (*victims.paths, f"{victims.paths[0]}_vm", f"{victims.paths[0]}_fsm"):
        victims.damage(member, path, "flip", 0)
    trio.run("verify")
    assert len(trio.known()) == 6
    steps = [f"DELETE FROM {victims.name} WHERE n > 9", f"VACUUM {victims.name}"], [f"TRUNCATE {victims.name}_far"]
    steps = iter(steps)

    def meanwhile():
        for statement in next(steps, ()):
            trio.sql(trio.primary, statement)
            if statement.startswith("VACUUM"):
                trio.flush()

    trio.before_stop = meanwhile
    expect_ok(trio.run("repair"))
    assert next(steps, None) is None, "a later checkpoint must make it begin again"
    victims.rows = victims.read(trio.primary)
    victims.expect_sound()


def test_a_page_that_is_damaged_everywhere_is_left_alone_and_the_others_are_repaired(trio):
    victims = Victims(trio)
    path = victims.paths[0]
    for block, (member, kind) in enumerate(zip(NAMES, ("flip", "flip", "stale"), strict=True), 1):
        victims.damage(member, path, kind, 0)
        victims.damage(member, path, "zero", block)
    before = [(trio.data(member) / path).read_bytes()[:PAGE] for member in NAMES]
    trio.run("verify")
    result = trio.run("repair")
    assert not result.ok
    assert f"public.{victims.name} (database postgres): no member has a sound version" in result.message
    assert {key: file.pages for key, file in trio.known().items()} == {("pg1", path): 1, ("pg2", path): 1}
    assert [(trio.data(member) / path).read_bytes()[:PAGE] for member in NAMES] == before
    victims.drop()
    expect_ok(trio.run("verify"))


@pytest.mark.parametrize("cached", [True, False])
def test_a_zeroed_page_that_the_primary_uses_again_is_not_taken_for_healed(trio, cached):
    primary = trio.primary
    trio.sql(primary, "CREATE TABLE small AS SELECT 1 AS n")
    ((path,),) = trio.sql(primary, "SELECT pg_relation_filepath('small') FROM small")
    trio.flush()
    if not cached:
        trio.stop(primary)
        trio.start(primary)
        trio.start_load()
    damage(trio.data(primary) / path, "zero", 0)
    assert not trio.run("verify").ok
    trio.sql(primary, "INSERT INTO small VALUES (2)")
    result, intact = trio.run("repair"), trio.sql(primary, "SELECT count(*) = 2 FROM small")[0][0]
    assert (result.ok, "public.small" in result.message) == (intact, not intact)
    assert cached or not intact
    expect_ok(trio.run("verify", accept_loss=True))
    trio.sql(primary, "DROP TABLE small")


CHURN = (
    "CREATE TABLE churn AS SELECT n, point(n, n) p, ARRAY[n] a FROM generate_series(1, 8000) n",
    "CREATE INDEX churn_n ON churn (n)",
    "CREATE INDEX CONCURRENTLY ON churn USING gist (p)",
    "CREATE INDEX ON churn USING gin (a); CREATE INDEX ON churn USING hash (n)",
    "CREATE INDEX ON churn USING spgist (p); CREATE INDEX ON churn USING brin (n)",
    "SELECT pg_sleep(0.5), count(*) FROM churn",
    "DELETE FROM churn WHERE n > 500",
    "VACUUM churn",
    "BEGIN; INSERT INTO churn SELECT generate_series(1, 3000); ROLLBACK",
    "CLUSTER churn USING churn_n",
    "ALTER TABLE churn SET TABLESPACE space",
    "ALTER TABLE churn SET UNLOGGED",
    "CREATE DATABASE brief",
    "ALTER TABLE churn SET LOGGED",
    "TRUNCATE churn",
    "VACUUM FULL pg_class",
    "DROP DATABASE brief",
    "DROP TABLE churn",
)


def test_twenty_scans_during_maintenance_and_changes_of_primary_raise_no_alarm(trio):
    done, turn, count = threading.Event(), threading.Lock(), itertools.count(1)

    def churn():
        while not done.is_set():
            for statement in CHURN:
                with turn:
                    trio.sql(trio.primary, statement)
                done.wait(0.1)

    def switch_over():
        if next(count) in {37, 91}:
            with turn:
                trio.switch_over(standby(trio))

    trio.before_question = switch_over
    (thread := threading.Thread(target=churn)).start()
    try:
        for _ in range(20):
            expect_ok(trio.run("verify"))
        assert thread.is_alive()
    finally:
        done.set()
        thread.join()


def test_amcheck_finds_an_index_that_has_valid_pages_and_wrong_entries(trio):
    function = "CREATE OR REPLACE FUNCTION f(n int) RETURNS int IMMUTABLE RETURN {}n"
    trio.sql(trio.primary, f"{function.format('')}; CREATE TABLE wrong AS SELECT 1 n; CREATE INDEX i ON wrong (f(n))")
    trio.sql(trio.primary, function.format("-"))
    assert "postgres.public.i" in trio.run("verify", amcheck=True).amcheck
    trio.sql(trio.primary, "DROP TABLE wrong")


def test_in_the_end_every_member_passes_the_tools_of_postgresql(trio):
    trio.load.close()
    expect_ok(trio.run("verify"))
    tables = digest_query(*(f"pgbench_{name}" for name in ("accounts", "tellers", "branches", "history")))
    assert len({trio.sql(member, tables)[0] for member in NAMES}) == 1
    for member in sorted(NAMES, key=lambda name: name == trio.primary):
        trio.tool("pg_amcheck", "--heapallindexed", trio.server(member).dsn)
        trio.stop(member)
        trio.tool("pg_checksums", "--check", "-D", trio.data(member))
        trio.start(member)
