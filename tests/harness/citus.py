"""A Citus cluster under test: a coordinator group and worker groups, each a cluster with its own CA."""

import itertools
import shutil
import signal
from contextlib import ExitStack, contextmanager

from tests.harness.cluster import Cluster, view_of
from tests.harness.installation import Installation
from tests.harness.network import Network
from tests.harness.node import APPLICATION
from tests.harness.operating import do
from tests.harness.processes import send
from tests.harness.sweeper import REPOSITORY

SETTLE_LIMIT_S = 180.0
_ROWS = "SELECT groupid, noderole::text, nodename, nodeport FROM pg_dist_node"


class Groups:
    """Indexed by group number."""

    def __init__(self, clusters, network):
        self.clusters, self.network = clusters, network

    def __getitem__(self, group):
        return self.clusters[group]

    @property
    def nodes(self):
        return list(itertools.chain(*self.clusters))

    def wait_until(self, predicate, what, limit_s=SETTLE_LIMIT_S):
        try:
            return self[0].wait_until(predicate, limit_s, what)
        except AssertionError as error:
            raise AssertionError("\n".join((str(error), *(each.status() for each in self.clusters[1:])))) from None

    def start(self):
        """Bootstrap every group, and link none."""
        for cluster in self.clusters:
            cluster.start()
            cluster.bootstrap()
        self.settled()
        return self

    def token(self, group):
        done = self.primary(0).command("citus", "add", self[group].name)
        assert done.returncode == 0, done
        return done.stdout.strip()

    def link(self, *groups):
        for group in groups or range(1, len(self.clusters)):
            do(self.primary(group), "link", "accept", self.token(group))
        self.settled()
        return self

    def primary(self, group, but=None):
        def found():
            return next(n for n in self[group] if n is not but and n.running and n.health("/primary") == 200)

        return self.wait_until(found, f"group {group} has a primary")

    def standbys(self, group):
        primary = self.primary(group)
        return [node for node in self[group].data() if node is not primary]

    def view(self, group):
        """Return the group as the coordinator shows it, or None."""
        return next((each for each in self.primary(0).view()["citus"]["groups"] if each["group"] == group), None)

    def rows(self, on=0, database=APPLICATION):
        """Return the member in each row of pg_dist_node, by group and role."""
        names = {(node.place.host, node.place.postgres_port): node.name for node in self.nodes}
        rows = self.primary(on).order(_ROWS, database)
        return {(group, role): names.get((host, port), host) for group, role, host, port in rows}

    def settled(self):
        """Wait until all members are healthy and synchronous, and each group with standbys has a secondary."""

        def is_settled(cluster):
            views, standbys = [view_of(node) for node in cluster], len(cluster.data()) - 1
            return all(
                (view["verdict"], view["operation"], view["epoch"]) == ("healthy", None, views[0]["epoch"])
                and (view["sync"]["settled"], len(view["sync"]["members"])) == (True, standbys)
                and all(g["secondary"] for g in view["citus"]["groups"] if len(self[g["group"]].data()) > 1)
                for view in views
            )

        self.wait_until(lambda: all(map(is_settled, reversed(self.clusters))), "all groups are healthy")

    def fail(self, group, how="host"):
        """Let the group's primary fail, and return it."""
        old = self.primary(group)
        if how == "crash":
            send(old.postmaster, signal.SIGKILL)
        if how in {"host", "partition"} and self.network is not None:
            self.network.unplug(old.name)
        if how == "host":
            old.lose_host()
        return old

    def repair(self, *nodes):
        for node in nodes:
            if self.network is not None:
                self.network.plug(node.name)
            if not node.running:
                node.start()
        self.settled()

    def mutate(self, file, old, new):
        """Run all nodes from a copy of the source with one change. Call it before `start`."""
        sources = self[0].directory / "mutant"
        for package in () if sources.exists() else ("appliance", "raft"):
            shutil.copytree(REPOSITORY / package, sources / package)
        text = (sources / file).read_text()
        assert text.count(old) == 1
        (sources / file).write_text(text.replace(old, new))
        for node in self.nodes:
            node.installation = Installation(sources=sources)


@contextmanager
def citus_groups(bin_dir, sizes=(3, 3, 3), *, hosts=False, make=Cluster, **citus):
    """Yield the groups before their start. With `hosts`, each member has a network namespace."""
    network = Network(sum(sizes), "citus") if hosts else None
    with ExitStack() as stack:
        clusters = []
        for group, size in enumerate(sizes):
            first = sum(sizes[:group])
            cluster = make(
                size,
                name=f"shard{group}" if group else "coordinator",
                first=first + 1,
                network=None if group else network,
                places=network.places[first : first + size] if hosts else (),
                config={"citus": {"group": group, "database": APPLICATION, **citus}},
            )
            clusters.append(stack.enter_context(cluster))
            for node in cluster:
                node.config["postgresql"]["bin_dir"] = str(bin_dir)
        yield Groups(clusters, network)


def refusal(node, *words, code=4):
    done = node.command(*words)
    assert done.returncode == code, done
    return done.stderr
