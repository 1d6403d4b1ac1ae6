"""Run the page "Everyday tasks" against a real demo. The test causes the accidents, and checks each outcome."""

import json
import re
from contextlib import ExitStack

import psycopg
import pytest

from tests.harness.places import fresh_directory
from tests.harness.sweeper import REPOSITORY, Sweeper
from tests.manual.tutorials import _isolated_terminal

pytestmark = pytest.mark.timeout(1200)
PAGE = REPOSITORY / "docs/how-to/everyday-tasks.md"
ASKS = re.compile(r"^appliance (config set|restart|switchover|activity terminate|passwords rotate).*", re.MULTILINE)


class Reader:
    """Runs the page's blocks in their order, and confirms each prompt."""

    def __init__(self, terminal):
        self.terminal = terminal
        self.blocks = [
            (section.partition("\n")[0], block)
            for section in PAGE.read_text().split("\n## ")[1:]
            for block in re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
        ]

    def next(self, title, example="", actual=""):
        """`actual` replaces a value that the page tells the reader to copy from an earlier output."""
        section, block = self.blocks.pop(0)
        assert (section, example in block) == (title, True)
        return self.terminal.run(ASKS.sub(r"\g<0> --yes", block.replace(example, actual)))

    def sql(self, statement):
        return self.terminal.run(f"appliance psql -XAt -U shop <<'END'\n{statement}\nEND").strip()

    def primary(self):
        return json.loads(self.terminal.run("appliance status -o json"))["primary"]

    def until(self, condition):
        self.terminal.run(f"until {condition}; do sleep 1; done")

    def until_healthy(self):
        self.until("appliance status --exit-code >/dev/null")


@pytest.fixture
def reader():
    with ExitStack() as stack:
        base = fresh_directory()
        stack.callback(Sweeper(base).sweep)
        terminal = _isolated_terminal(base)
        stack.callback(terminal.run, "appliance demo down || true")
        assert "backups on" in terminal.run("appliance demo up --detach")
        yield Reader(terminal)


def test_every_everyday_task_has_its_outcome(reader):
    reader.until_healthy()
    dsn = create_and_connect(reader)
    configure(reader)
    switch_over(reader)
    back_up_and_recover(reader)
    read_from_a_replica(reader)
    find_the_slow_query(reader)
    end_a_hang(reader, dsn)
    change_the_password(reader, dsn)
    history = reader.next("See who changed what")
    assert re.search(r"work_mem: .*64MB", history), history
    assert "switchover" in history
    assert reader.blocks == []


def create_and_connect(reader):
    reader.next("Create a user and a database")
    dsn = reader.next("Connect").splitlines()[-1]
    with psycopg.connect(dsn) as connection:
        found = connection.execute("SELECT current_user, current_database(), count(*) FROM orders").fetchone()
    assert found == ("shop", "shop", 1000)
    with reader.terminal.start("echo 'SELECT 1/0' | appliance psql shop shop -v ON_ERROR_STOP=1 -f -") as failing:
        assert "division by zero" in failing.communicate()[0]
    assert failing.returncode == 3, "psql's exit code for an error in a script"
    return dsn


def configure(reader):
    reader.next("Change a parameter")
    reader.until("[ $(appliance psql -XAtc 'SHOW work_mem') = 64MB ]")
    reader.next("Change a parameter")
    reader.until_healthy()
    reader.next("Add an extension")
    assert reader.sql("SELECT similarity('a', 'a'), count(*) >= 0 FROM pg_stat_statements") == "1|t"


def switch_over(reader):
    standby = "n3" if reader.primary() == "n2" else "n2"  # the rolling restart has chosen a primary
    reader.next("Switch over", "n2", standby)
    assert reader.primary() == standby
    reader.until_healthy()


def back_up_and_recover(reader):
    taken, listed = reader.next("Take a backup").split("\nstanza ")
    assert re.search(r"\d{8}-\d{6}F(_\d{8}-\d{6}I)?", taken)[0] in listed.split()
    reader.sql("ALTER TABLE orders ADD UNIQUE (id); CREATE TABLE lines (id int REFERENCES orders (id))")
    reader.sql("CREATE VIEW recent AS TABLE orders")
    reader.sql("DROP TABLE orders CASCADE")
    found = reader.next("Get a dropped table back")
    target = re.search(r" drop +shop +public\.orders .*(--to-lsn \S+ --timeline \d+)", found)[1]
    load = "(" + reader.blocks[0][1].partition("\n(")[2]
    reader.next("Get a dropped table back", "--to-lsn 0/8049640 --timeline 1", target)
    reader.next("Get a dropped table back")
    assert (
        reader.sql("SELECT count(*), (SELECT count(*) FROM pg_constraint WHERE contype = 'f') FROM recent") == "1000|1"
    )
    assert reader.sql("SELECT count(*) FROM orders") == "1000"
    reader.sql("ALTER TABLE orders DROP CONSTRAINT orders_id_key CASCADE")
    said = reader.terminal.run(f"export PGSERVICE=elsewhere; {load.strip()} || echo failed")
    assert ('relation "orders" already exists' in said, said.split()[-1]) == (True, "failed"), said
    assert reader.sql("SELECT count(*) FROM orders") == "1000", "a second load adds no rows"


def read_from_a_replica(reader):
    position = reader.sql("SELECT pg_current_wal_lsn()")
    replayed = f"SELECT pg_last_wal_replay_lsn() >= '{position}'"
    reader.until(f'[ $(appliance psql --role standby -XAtc "{replayed}") = t ]')
    answer, dsn = reader.next("Use or add a read replica").splitlines()
    assert answer == "t|1000"
    with psycopg.connect(dsn) as connection:
        assert connection.execute("SELECT pg_is_in_recovery()").fetchone() == (True,)
    assert "appliance join --token" in reader.next("Use or add a read replica")


def find_the_slow_query(reader):
    reader.sql("SELECT pg_sleep(25) AS slow_report")
    assert "slow_report" in reader.next("Find the slowest queries")


def end_a_hang(reader, dsn):
    with psycopg.connect(dsn) as blocker:
        blocker.execute("LOCK orders")
        pid = blocker.info.backend_pid
        with reader.terminal.start("appliance psql --user shop -c 'INSERT INTO orders VALUES (0)'") as writer:
            reader.until("[[ $(appliance activity) = *Blocked* ]]")
            assert re.search(rf"Blocked\n +process {pid} ", reader.next("End a hang"))
            reader.next("End a hang", "12345", str(pid))
            assert writer.communicate(timeout=60)[0] == "INSERT 0 1\n"
        blocker.close()


def change_the_password(reader, old_dsn):
    *said, new_dsn = reader.next("Change a password").splitlines()
    assert "`appliance dsn --user shop` prints the new password" in "\n".join(said)
    psycopg.connect(new_dsn).close()
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        psycopg.connect(old_dsn)
