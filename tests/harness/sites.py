"""Two linked sites and an arbiter, each host in a network namespace, with 80 ms between the three places."""

import itertools
import subprocess
import time
from contextlib import ExitStack, contextmanager

import yaml

from tests.harness.cluster import START_LIMIT_S, TTL_S, Cluster, view_of
from tests.harness.installation import UNDER_TEST
from tests.harness.ledger import Ledger
from tests.harness.network import Network
from tests.harness.operating import do
from tests.harness.processes import kill_all
from tests.harness.zones import ROUND_TRIP_S

HOSTS = {"east": ("n1", "n2", "n3"), "west": ("n4", "n5", "n6"), "third": ("n7",)}
AFTER_S = 3 * TTL_S
SETTLE_LIMIT_S = 180.0


class Arbiter:
    def __init__(self, directory, place):
        self.directory, self.place = directory, place
        self.state_dir, self.log_file = directory / "state", directory / "arbiter.log"
        self.config = {"name": "third", "address": f"{place.host}:{place.raft_port}", "state_dir": str(self.state_dir)}
        self._process = None
        directory.mkdir()

    @property
    def running(self):
        return self._process is not None and self._process.poll() is None

    def start(self):
        (file := self.directory / "arbiter.yml").write_text(yaml.safe_dump(self.config))
        enter = ["nsenter", f"--net=/run/netns/{self.place.namespace}"] if self.place.namespace else []
        with self.log_file.open("ab") as log:
            command = [*enter, *UNDER_TEST.command, "arbiter", "--config", str(file)]
            self._process = subprocess.Popen(command, cwd="/", env=UNDER_TEST.environment, stdout=log, stderr=log)

    def kill(self):
        kill_all(self.directory)
        if self._process is not None:
            self._process.wait(10)


class Sites:
    """Has the methods of a cluster that a Ledger needs."""

    def __init__(self, east, west, arbiter, network=None):
        self.east, self.west, self.arbiter, self.network = east, west, arbiter, network

    def __iter__(self):
        return itertools.chain(self.east, self.west)

    def __getitem__(self, name):
        return next(node for node in self if node.name == name)

    def site_of(self, name):
        return self.east if name in self.east.nodes else self.west

    def wait_until(self, predicate, limit_s, what):
        try:
            return self.east.wait_until(predicate, limit_s, what)
        except AssertionError as error:
            log = self.arbiter.log_file.read_text()[-2000:] if self.arbiter.log_file.exists() else ""
            raise AssertionError(f"{error}\n{self.west.status()}\n{log}") from None

    def roles(self):
        """Return the primary site and the standby site, by the highest term that a node knows."""
        known = (site for node in self if node.running and (site := view_of(node).get("site")))
        owner = max(known, key=lambda site: site["term"])["owner"]
        return (self.east, self.west) if owner == "east" else (self.west, self.east)

    def primary(self):
        return self.roles()[0].primary()

    def dsn(self, nodes):
        return self.roles()[0].dsn(nodes)

    def ledger(self):
        """Return a writer for each site. A cut between the sites leaves both connected."""
        enter = self.network.enter() if self.network is not None else lambda: None
        return Ledger(self, enter=enter, sides=[self.east.data(), self.west.data()])

    def start(self):
        self.east.start()
        self.west.start()
        self.east.bootstrap()
        self.east.wait_whole(START_LIMIT_S)
        self.wait_until(lambda: first(self.west).view()["format"] >= 2, START_LIMIT_S, "west is ready")

    def link(self):
        do(first(self.west), "link", "accept", invite(self.east))
        done = first(self.west).command("bootstrap", "--standby-of", "east", limit_s=SETTLE_LIMIT_S)
        assert done.returncode == 0, done
        return self.settled()

    def automate(self, maximum_loss="16MB"):
        self.arbiter.config["tokens"] = [invite(site, "--arbiter") for site in (self.east, self.west)]
        self.arbiter.start()
        for site in (self.east, self.west):
            settings = (f"site_failover.after={AFTER_S:g}s", f"site_failover.maximum_loss={maximum_loss}")
            do(first(site), "config", "set", *settings)
        return self.settled()

    def problems(self):
        return {problem["code"] for node in self for problem in node.view()["problems"]}

    def settled(self, tolerated=frozenset()):
        """Wait until both sites are healthy, and only the primary is writable. Return it."""

        def healthy():
            primary = self[first(self.roles()[0]).view()["primary"]]
            agreed = len({(view["site"]["term"], view["timeline"]) for view in (node.view() for node in self)}) == 1
            data = (*self.east.data(), *self.west.data())
            return (
                agreed
                and self.problems() <= tolerated
                and all(n.writable() is (n is primary) for n in data)
                and primary
            )

        return self.wait_until(healthy, SETTLE_LIMIT_S, "both sites are healthy")

    def drop_lost(self):
        """Wait until the old site follows, and drop the directories that the sites have kept. Return the primary."""
        self.settled({"site.lost_kept", "site.failover_not_ready"})
        primary_site, standby_site = self.roles()
        for site in (standby_site, *([primary_site] if first(primary_site).view()["lost"] else [])):
            first(site).command("lost", "drop", "--yes")
        return self.settled()

    def cut(self, one, other):
        for host in HOSTS[one]:
            self.network.part(host, HOSTS[other])

    def power_off(self, site):
        for node in site if self.network is not None else ():
            self.network.unplug(node.name)
        for node in site:
            node.lose_host()

    def power_on(self, site):
        for node in site:
            if self.network is not None:
                self.network.plug(node.name)
            if not node.running:
                node.start()

    def mark_logs(self):
        self.east.mark_logs()
        self.west.mark_logs()

    def jobs(self):
        return sorted(job for node in self for job, _ in node.jobs())


def first(site):
    return next(node for node in site if node.running)


def invite(site, *words):
    done = first(site).command("link", "invite", *words)
    assert done.returncode == 0, done
    return done.stdout.strip()


def codes(node):
    return {problem["code"] for problem in node.view()["problems"]}


def stays(predicate, seconds):
    until_s = time.monotonic() + seconds
    while time.monotonic() < until_s:
        assert predicate()
        time.sleep(0.25)


@contextmanager
def two_sites():
    """Yield the sites before their start."""
    network = Network(7, "sites")
    with ExitStack() as stack:
        east = stack.enter_context(Cluster(network=network, name="east", places=network.places[:3]))
        west = stack.enter_context(Cluster(name="west", first=4, places=network.places[3:6]))
        stack.enter_context(network.apart({h: place for place, hosts in HOSTS.items() for h in hosts}, ROUND_TRIP_S))
        arbiter = Arbiter(west.directory / "n7", network.places[6])
        stack.callback(arbiter.kill)
        yield Sites(east, west, arbiter, network)


@contextmanager
def small_sites(size=1, west_size=None, settings=None, make=Cluster):
    """Yield two sites on loopback, before their start. `settings` are for east."""
    with (
        make(size=size, name="east", settings=settings) as east,
        make(size=west_size or size, name="west", first=4) as west,
        Cluster(1) as spare,
    ):
        arbiter = Arbiter(west.directory / "n7", spare["n1"].place)
        try:
            yield Sites(east, west, arbiter)
        finally:
            arbiter.kill()


@contextmanager
def linked(*, automatic=False):
    with two_sites() as sites:
        sites.start()
        sites.link()
        if automatic:
            sites.automate()
        yield sites
