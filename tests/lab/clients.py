"""Applications beside the hosts, with the connection strings that `appliance dsn` gives them."""

import itertools
import time
from contextlib import contextmanager
from threading import Event, Thread

import psycopg

from tests.harness.network import CLIENT
from tests.lab.host import wait_until

_ids = itertools.count(time.time_ns())


def dsn(lab, *words):
    primary, ca = lab.healthy(), lab.directory / "ca.crt"
    ca.write_text(primary.run("cat /var/lib/appliance/tls/ca.crt"))
    return primary.run(f"appliance dsn --format kv --ca {ca} {' '.join(words)}")


def pooled(lab):
    """Through the PgBouncer of each host."""
    common = dsn(lab, "--via", "pgbouncer")
    ways = [f"{common} host={host.address} port=6432" for host in lab]
    wait_until(lambda: all(reached(lab, way) for way in ways), 15, "every PgBouncer lets the application in")
    return ways


def reached(lab, conninfo):
    """The member that answers there; None: nobody."""
    try:
        with lab.network.at(CLIENT, lambda: psycopg.connect(conninfo)) as connection:
            return connection.execute("SHOW cluster_name").fetchone()[0]
    except psycopg.Error:
        return None


class Writer(Thread):
    """One transaction after the other, and most of the time inside one, where an interruption is an error. After an
    error it connects again."""

    def __init__(self, lab, conninfo):
        super().__init__(daemon=True)
        self._enter, self._conninfo = lab.network.enter(), conninfo
        self.over, self.acknowledged, self.errors = Event(), {}, []

    def run(self):
        self._enter()
        while not self.over.wait(0.05):
            try:
                with psycopg.connect(self._conninfo, prepare_threshold=None) as connection:
                    while not self.over.wait(0.02):
                        connection.execute("INSERT INTO ledger VALUES (%s)", [id_ := next(_ids)])
                        time.sleep(0.06)
                        connection.commit()
                        self.acknowledged[id_] = time.monotonic()
            except psycopg.Error as error:
                self.errors.append(f"{time.strftime('%T')} {error}")

    def goes_on(self):
        count = len(self.acknowledged)
        wait_until(lambda: len(self.acknowledged) > count + 3, 40, f"a client writes, after {self.errors[-1:]}")

    @property
    def longest_gap_s(self):
        return max(after - before for before, after in itertools.pairwise(self.acknowledged.values()))


@contextmanager
def writing(lab, conninfos, *, may_fail=False):
    """Afterwards the cluster is healthy, all write, and every row that was acknowledged is there."""
    lab.healthy().sql("SET ROLE app; CREATE TABLE IF NOT EXISTS ledger (id bigint PRIMARY KEY)")
    writers = [Writer(lab, conninfo) for conninfo in conninfos]
    try:
        for writer in writers:
            writer.start()
            writer.goes_on()
        yield writers
        primary = lab.healthy()
        for writer in writers:
            writer.goes_on()
    finally:
        for writer in filter(Thread.is_alive, writers):
            writer.over.set()
            writer.join(20)
    there = set(map(int, primary.sql("SELECT id FROM ledger").split()))
    for writer in writers:
        assert not writer.acknowledged.keys() - there, "acknowledged rows are lost"
        assert may_fail or not writer.errors, f"{writer.errors[:5]}\n{primary.run('appliance history')}"
