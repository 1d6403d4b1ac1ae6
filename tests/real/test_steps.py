"""Every step leaves a real database with equal data, or is refused before it touches production.

The steps of one database share a cluster. Each also runs alone.
"""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness import backups
from tests.harness.upgrades import major_of
from tests.nodes.integrity.damage import damage
from tests.real import judge
from tests.real.extensions import Extensions
from tests.real.packages import NEW, OLD
from tests.real.production import LIMIT_S, expect_equal, logged
from tests.real.regression import Regression
from tests.real.wagtail import Wagtail

pytestmark = pytest.mark.timeout(3600)
UPGRADE = ("upgrade", "postgres", "--yes")
VERIFY = ("verify", "--rate", "0")
NOT_WITH_A_TABLE = {"foreign keys": "FK CONSTRAINT ", "triggers": "TRIGGER ", "rules": "RULE "}


def pytest_generate_tests(metafunc):
    if "kind" in metafunc.fixturenames:
        metafunc.parametrize("kind", metafunc.cls.application.tables)


@pytest.fixture(scope="class")
def installed(request):
    with request.cls.application() as production:
        backups.up(production)
        production.install()
        production.wait_whole(LIMIT_S, 1)
        production.appliance("backup", "now", "--yes")
        yield production


@pytest.fixture
def production(installed):
    """Undo an upgrade that a failed step has left."""
    if installed.primary().view()["upgrade"]:
        installed.appliance(*UPGRADE, "--rollback", "--allow-data-loss")
    installed.wait_whole(LIMIT_S, 1)
    installed.mark_logs()
    return installed


@pytest.fixture(scope="class")
def past(installed):
    """Return the options for a moment after which the application has written, and the contents at that moment."""
    expected = installed.worked()
    ((lsn,),) = installed.sql("SELECT pg_current_wal_lsn()")
    assert judge.differences(logged(expected), logged(installed.worked()))
    return ("--to-lsn", lsn), logged(expected)


@pytest.fixture(scope="class")
def respelled(installed, past):
    return installed.respelled(past[1])


def extract(production, *options, code=0):
    options = ("--database", production.database, *options, "--into", "x", "--yes")
    return production.appliance("backup", "extract", *options, code=code)


def extracted(production, expected, omissions, *options):
    """Extract into a new database. Return `expected` and its contents, without the omissions that were named."""
    try:
        output = extract(production, *options)
        named = [objects for message, objects in omissions.items() if re.search(message, output)]
        left_out = {key for key in expected for objects in named if re.match(objects, " ".join(key))}
        found = logged(production.contents(database="x"))
        return [{key: each[key] for key in each.keys() - left_out} for each in (expected, found)]
    finally:
        production.sql("DROP DATABASE IF EXISTS x (FORCE)")


def resolve(production, refusals, *options):
    """Check that an upgrade is refused for these reasons while every server runs on, and take the ways out."""
    while pending := [refusal for refusal in refusals if refusal not in production.resolved]:
        expected, servers = production.contents(), [node.postmaster for node in production]
        output = production.appliance(*UPGRADE, "--to", str(NEW), *options, code=4)
        assert [node.postmaster for node in production] == servers
        expect_equal(expected, production.contents())
        named = [refusal for refusal in pending if re.search(refusal.pattern, output)]
        assert named, f"expected one of {[refusal.pattern for refusal in pending]}"
        for refusal in named:
            production.sql(refusal.way_out)
            production.resolved.add(refusal)


class Steps:
    def test_failover(self, production):
        expected, old = production.worked(), production.primary()
        old.lose_host()
        try:
            expect_equal(logged(expected), logged(production.contents()))
            expected = production.worked()
        finally:
            old.start()
        production.expect_everywhere(expected)
        assert production.primary() is not old

    def test_verify(self, production):
        with ThreadPoolExecutor() as pool:
            verifying = pool.submit(production.appliance, *VERIFY)
            while not verifying.done():
                production.work()
        assert "found no damage" in verifying.result()
        production.sql("VACUUM (ANALYZE)")
        assert "found no damage" in production.appliance(*VERIFY)

    def test_repair(self, production):
        expected, members = production.worked(), [production.primary(), *production.standbys()]
        production.sql("VACUUM (FREEZE, ANALYZE)")  # autovacuum must not write over the damage
        assert "found no damage" in production.appliance(*VERIFY)
        wanted = set()
        for node, relation, kind in zip(members, production.victims, ("flip", "zero", "truncate"), strict=True):
            ((path, blocks),) = production.sql(
                f"SELECT pg_relation_filepath('{relation}'), pg_relation_size('{relation}') / 8192"
            )
            assert blocks, relation
            damage(node.data_dir / path, kind, blocks // 2)
            wanted.add((node.name, path))
        found = re.findall(r"^ *(n\d) .* ((?:base|global)/\S+)", production.appliance(*VERIFY, code=1), re.MULTILINE)
        production.appliance("repair", "--yes")
        assert set(found) == wanted
        production.expect_everywhere(expected)
        assert "found no damage" in production.appliance(*VERIFY)

    def test_drill(self, production):
        expected = production.worked()
        production.appliance("backup", "drill", "--yes")
        expect_equal(expected, production.contents())

    def test_extract_database(self, production, past, respelled):
        (target, expected), before = past, production.contents()
        expect_equal(*extracted(production, expected, production.omissions, *target), respelled)
        expect_equal(before, production.contents())

    def test_extract_table(self, production, past, respelled, kind):
        """The first kind restores a backup. The others share an open copy, which is faster."""
        (target, expected), table = past, production.tables[kind]
        if kind != next(iter(production.tables)) and not list(production.directory.glob("*/data.open.new")):
            production.appliance("backup", "open", *target, "--yes")
        if pattern := production.refused_tables.get(kind):
            assert re.search(pattern, extract(production, *target, "--table", table, code=1))
            assert not production.sql("SELECT 1 FROM pg_database WHERE datname = 'x'")
            return
        login = production.login(production.primary())
        own = judge.schema(production.new.directory, login, "--no-publications", f"--table-and-children={table}")
        names = {name for _, name in own}
        expected = {key: expected[key] for key in expected if key in own or (key[0].islower() and key[1] in names)}
        assert re.match("[1-9]", expected["rows for the application", table])
        omissions = {**production.omissions, **NOT_WITH_A_TABLE}
        expected, found = extracted(production, expected, omissions, *target, "--table", table)
        expect_equal(expected, {key: found.get(key) for key in expected}, respelled)

    def test_restore(self, production, past):
        target, expected = past
        production.appliance("restore", *target, "--yes")
        production.expect_everywhere(expected)
        production.work()

    def test_upgrade(self, production):
        """The ordinary rollback then returns to the moment of the upgrade."""
        resolve(production, production.upgrade_refusals)
        expected = production.worked()
        production.appliance(*UPGRADE, "--to", str(NEW), "--keep-back", production.standbys()[0].name)
        assert major_of(production.primary()) == NEW
        expect_equal(expected, production.contents(), production.respelled(expected))
        production.work()
        production.appliance(*UPGRADE, "--rollback", "--allow-data-loss")
        production.expect_everywhere(expected)

    def test_lossless_rollback(self, production):
        resolve(production, production.upgrade_refusals)
        resolve(production, production.rollback_refusals, "--keep-current")
        before = production.worked()
        production.appliance(*UPGRADE, "--to", str(NEW), "--keep-current")
        assert major_of(production.primary()) == NEW
        production.work()
        after = production.contents()
        expected = {key: after[key] if key[0].startswith(("rows", "sequence")) else before[key] for key in before}
        assert judge.differences(before, expected)
        assert "no commit is lost" in production.appliance(*UPGRADE, "--rollback")
        production.expect_everywhere(expected)
        assert {major_of(node) for node in production} == {OLD}
        production.work()

    def test_finish(self, production):
        """This step is the last, because it leaves the cluster on the new version."""
        resolve(production, production.upgrade_refusals)
        production.appliance(*UPGRADE, "--to", str(NEW))
        expected = production.worked()
        backups.wait_restorable(production)  # the new version's first backup would refuse the next command
        production.appliance(*UPGRADE, "--finish")
        production.expect_everywhere(expected)
        assert {major_of(node) for node in production} == {NEW}
        assert "found no damage" in production.appliance(*VERIFY)


class TestRegression(Steps):
    application = Regression


class TestWagtail(Steps):
    application = Wagtail


class TestExtensions(Steps):
    application = Extensions
