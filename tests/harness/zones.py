"""A cluster that is stretched over two zones and a witness, with 80 ms between them."""

import shutil
import subprocess
from contextlib import contextmanager

from tests.harness.cluster import Cluster
from tests.harness.consumers import AS_POSTGRES
from tests.harness.ledger import Ledger
from tests.harness.network import Network

ZONES = {"n1": "east", "n2": "east", "n3": "west", "n4": "west", "n5": "third"}
WITNESS = "n5"
ROUND_TRIP_S = 0.08


class Stretched(Cluster):
    def __init__(self, settings):
        self.network = Network(len(ZONES), "zones")
        settings = {"zones": ["east", "west", "third"], **settings}
        super().__init__(network=self.network, settings=settings, roles={WITNESS: "witness"})
        for node in self:
            node.config["tags"] = {"zone": ZONES[node.name]}

    def _waited_for(self, sync, others):
        if self["n1"].config["bootstrap"]["config"].get("synchronous_cross_site") == "prefer_local":
            others = [member for member in others if ZONES[member["name"]] == ZONES[self.primary().name]]
        return super()._waited_for(sync, others)

    def zone(self, name):
        return [node for node in self if ZONES[node.name] == name]

    def sides(self):
        """Return the names of the primary's zone and of the other zone with data."""
        home = ZONES[self.primary().name]
        return home, "west" if home == "east" else "east"

    def outcomes(self, node=None):
        return {zone["name"]: zone["if_lost"] for zone in (node or self[WITNESS]).view()["zones"]}

    def ledger(self):
        """Return a writer for each zone with data."""
        return Ledger(self, enter=self.network.enter(), sides=[self.zone("east"), self.zone("west")])

    def cut(self, one, other):
        for node in self.zone(one):
            self.network.part(node.name, [far.name for far in self.zone(other)])

    def lose(self, zone):
        for node in self.zone(zone):
            self.network.unplug(node.name)
        for node in self.zone(zone):
            node.lose_host()

    def bring_back(self):
        self.network.heal()
        for node in self:
            if not node.running:
                node.start()
        return self.wait_whole(180)  # pg_rewind makes many round trips

    def wait_ready(self):
        """Wait until any zone may be lost, and the witness is the Raft leader."""
        self.wait_whole()
        self.lead(self[WITNESS])
        self.wait_until(lambda: set(self.outcomes().values()) == {"lossless"}, 30, "any zone may be lost")


@contextmanager
def stretched(**settings):
    with Stretched(settings) as cluster, cluster.network.apart(ZONES, ROUND_TRIP_S):
        cluster.start()
        cluster.bootstrap()
        cluster.wait_whole(120)
        yield cluster


def rows_in(kept, programs):
    """Read a copy of the kept directory in single-user mode."""
    copy = kept.with_name("inspected")
    subprocess.run(["cp", "-a", kept, copy], check=True)
    (copy / "standby.signal").unlink(missing_ok=True)
    rows = copy / "rows"
    statement = f"COPY (SELECT id FROM ledger) TO '{rows}'\n".encode()
    command = [programs / "postgres", "--single", "-D", copy, "app"]
    done = subprocess.run(command, input=statement, capture_output=True, check=False, cwd="/", **AS_POSTGRES)
    assert rows.exists(), done
    found = set(map(int, rows.read_text().split()))
    shutil.rmtree(copy)
    return found
