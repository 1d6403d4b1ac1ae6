"""What faults strike: a cluster on hosts of its own, each with a wall clock and a small disk, and who mends it."""

import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import TypeVar

from appliance.cli.term.exits import Code
from appliance.node.instance.watches.upkeep import CRASH_WINDOW_S
from appliance.postgres.util.binaries import find
from tests.harness.backups import up, with_backups
from tests.harness.cluster import Cluster, view_of
from tests.harness.consumers import release
from tests.harness.disk import Disk
from tests.harness.installation import UNDER_TEST, Installation
from tests.harness.network import CLIENT, Network
from tests.harness.node import Document, Node
from tests.harness.processes import send
from tests.harness.skew_clock import SkewClock
from tests.harness.slow_postgres import SlowPostgres

T = TypeVar("T")
HEAL_LIMIT_S = 60.0
"""until one primary accepts writes and all standbys stream from it"""
FOREIGN_ROLE = "feed"
DISK_MIB = 2048
"""for the data, WAL for members that are away, and what a clone replaced, which is kept for an hour"""
RESTART_SEC_S = 1.0
"""A node process that has ended is started again then, as by systemd."""
COMMAND_LIMIT_S = 60.0
ERRAND_LIMIT_S = 40.0
SLOW_S = 15.0
"""Of a cluster that is not whole after so long it is noted why."""
FURNITURE = frozenset({"node.yml", "node.log", "disk.img", "disk", "skew", "skewclock.so", "backup.secrets"})
"""What of a node's directory is its host's, and stays when everything of the node is removed."""
BEFORE = "before-"
"""and a time: the logs of a member that was emptied and joined again"""
LOGS = ("node.log", "guard/guard.log", "postgres.log", "by-hand.log", "node.yml", "notes.json")
PARAMETERS = {"max_wal_size": "128MB", "min_wal_size": "32MB", "wal_keep_size": "64MB"}
ARCHIVE_TIMEOUT = "5s"
BACKUP_LIMIT_S = 15.0 + 30.0 + 60.0 + HEAL_LIMIT_S
"""A failed backup is retried after 15 s, and the pause doubles. The faults of one round can fail three attempts."""
SLOW_TO_CLEAR_S = {
    "storage.filling": 120.0,  # on these small disks, a new copy's growing pg_wal is enough for the forecast
    "primary.crash_loop": CRASH_WINDOW_S,
    **dict.fromkeys(("backup.failed", "backup.none", "backup.gap"), BACKUP_LIMIT_S),
}


@dataclass(frozen=True, slots=True)
class Partition:
    """A time in which a member could reach no other member."""

    member: str
    begun_s: float
    ended_s: float


class Field:
    """A context; leaving it ends everything."""

    def __init__(
        self,
        size: int,
        mode: str,
        *,
        witness: bool = False,
        foreign_clients: bool = False,
        backups: bool = False,
        major: int = 0,
        installation: Installation = UNDER_TEST,
    ) -> None:
        """`witness` makes the last node one. `foreign_clients` lets FOREIGN_ROLE replicate to the clients' host."""
        self.network = Network(size, name="chaos")
        self.cluster = Cluster(network=self.network, roles={f"n{size}": "witness"} if witness else {}, on_disk=True)
        for node in self.cluster:
            node.installation = installation
        self._foreign_clients = foreign_clients
        self._backups = backups
        self.binaries = release(major) if major else find()
        self.repository: Path | None = None
        """of the backups, on a path that all hosts share"""
        self.bursts = 0
        self.pushed_in_parallel: set[str] = set()
        """the segments that were seen in pgBackRest's spool; a sample"""
        self.filled: set[Node] = set()
        """the nodes whose disk has been full"""
        self.partitions: list[Partition] = []
        self.config_version = 0
        """of the cluster configuration at the start of the round"""
        self.disks: dict[str, Disk] = {}
        self.clocks: dict[str, SkewClock] = {}
        self.slow: dict[str, SlowPostgres] = {}
        self.down: set[Node] = set()
        """whose node process is not to be started, as a fault holds it down"""
        self.silent: set[Node] = set()
        """who would not answer, so nobody asks"""
        self.restarts = 0
        """of node processes that ended by themselves"""
        self._ended_s: dict[Node, float] = {}
        self._commands: list[subprocess.Popen[str]] = []
        self.answers: list[dict[str, object]] = []
        """what the command line said to operators"""
        self.lingering: dict[tuple[str, str], str] = {}
        """by code and member, the last words of each problem that was still shown after SLOW_S of the last wait"""
        self._owed: list[Callable[[], object]] = []
        self.mode = mode

    def __enter__(self) -> "Field":
        try:
            for node in self.cluster:
                self._furnish(node)
            self._up_with_backups() if self._backups else self.cluster.up()
        except BaseException as error:
            self.cluster.__exit__(type(error))
            raise
        return self

    def __exit__(self, kind: object = None, *_: object) -> None:
        self._end_commands()
        for disk in self.disks.values():
            disk.thaw()
        self.cluster.__exit__(kind)

    def _up_with_backups(self) -> None:
        """Return once the first backup can be restored."""
        self.repository = with_backups(self.cluster, archive_timeout=ARCHIVE_TIMEOUT)
        up(self.cluster)

    def installed(self, node: Node) -> Path:
        """Return the directory of the host's own locales and libraries."""
        return self.cluster.directory / f"installed-{node.name}"

    def use_installed(self, node: Node) -> None:
        """Give a node the locales and libraries of the host with its name, also a node of another cluster."""
        node.environment = {**node.environment, "LOCPATH": str(self.installed(node))}
        node.config["postgresql"]["parameters"] = {"dynamic_library_path": f"$libdir:{self.installed(node)}"}

    def _furnish(self, node: Node) -> None:
        """A disk for its data, a clock, the mode."""
        if node in self.cluster.data():
            disk = self.disks[node.name] = Disk(node.directory / "disk", DISK_MIB)
            node.data_dir = disk.place / "data"
            node.config["postgresql"]["data_dir"] = str(node.data_dir)
            node.config["postgresql"]["bin_dir"] = str(self.binaries.directory)
        clock = self.clocks[node.name] = SkewClock(node.directory)
        self.installed(node).mkdir()
        node.environment = dict(clock.environment)
        self.slow[node.name] = SlowPostgres.of(node)
        self.use_installed(node)
        node.config["bootstrap"]["config"] |= {
            "synchronous_mode": self.mode,
            "postgresql": {"parameters": PARAMETERS},
        }
        if self._foreign_clients:
            node.config["bootstrap"]["config"]["postgresql"]["parameters"] = PARAMETERS | {"wal_level": "logical"}
            node.config["bootstrap"]["config"]["postgresql"]["pg_hba"] = [
                "local all all scram-sha-256",
                f"host postgres {FOREIGN_ROLE} {self.network.address(CLIENT)}/32 trust",
                "hostssl all all all scram-sha-256",
                f"host replication {FOREIGN_ROLE} {self.network.address(CLIENT)}/32 trust",
            ]

    # Whom a fault means

    def find(self, target: str, pick: float) -> Node:
        """`primary`, `raft leader`, `standby` or `any`, as one that answers sees it; `pick` is 0 to 1."""
        view = next((view for node in self.cluster if node not in self.silent and (view := view_of(node))), {})
        nodes = list(self.cluster)
        primary = self.cluster.nodes.get(view.get("primary") or "")
        if target == "primary" and primary is not None:
            return primary
        if target == "raft leader" and view and view["raft"]["leader"] in self.cluster.nodes:
            return self.cluster[view["raft"]["leader"]]
        if target == "standby":
            nodes = [node for node in self.cluster.data() if node is not primary]
        return nodes[int(pick * len(nodes))]

    def others(self, node: Node) -> list[str]:
        return [other.name for other in self.cluster if other is not node]

    def sides(self, node: Node, pick: float) -> tuple[list[str], list[str]]:
        """This node and some of the others, and the rest."""
        rng = Random(pick)
        others = rng.sample(self.others(node), len(self.cluster.nodes) - 1)
        count = rng.randrange(len(others))
        return [node.name, *others[:count]], others[count:]

    @contextmanager
    def partitioned(self, node: Node) -> Iterator[None]:
        """Record that the node can reach no other member while the context is open."""
        begun_s = time.monotonic()
        yield
        self.partitions.append(Partition(node.name, begun_s, time.monotonic()))

    # Whoever mends it

    def command(self, node: Node, *words: str) -> subprocess.Popen[str]:
        """The command line, as an operator's on that host; nobody waits for it."""
        self._commands.append(node.begin(*words))
        return self._commands[-1]

    def owe(self, errand: Callable[[], object]) -> None:
        """What the operator is to do when all faults are over, and before anything is asked of the cluster."""
        self._owed.append(errand)

    def insist(
        self, *words: str, codes: Collection[int] = (Code.DONE,), but: Node | None = None
    ) -> subprocess.CompletedProcess[str]:
        """The command line on any host that has a quorum, but for one, until it ends with one of these."""

        def done() -> subprocess.CompletedProcess[str] | None:
            self.tend()
            found = next(self._with_quorum(but), None)
            ended = found[0].command(*words, limit_s=COMMAND_LIMIT_S) if found is not None else None
            assert ended is None or ended.returncode in codes, ended
            return ended

        return self.cluster.wait_until(done, ERRAND_LIMIT_S, f"appliance {' '.join(words)}")

    def _with_quorum(self, but: Node | None) -> Iterator[tuple[Node, Document]]:
        views = ((node, view_of(node)) for node in self.cluster if node is not but)
        return ((node, view) for node, view in views if view.get("quorum"))

    def remove(self, node: Node) -> bool:
        """Whether it is no member now; a primary may not leave, unless it became one after it was to."""
        words = ("members", "remove", node.name, "--force", "--yes")
        self.insist(*words, codes=(Code.DONE, Code.REFUSED), but=node)

        def settled() -> str | None:
            _, view = next(self._with_quorum(node))
            if node.name not in {member["name"] for member in view["members"]}:
                return "gone"
            if not any(one["code"] == "member.leaving" and one["member"] == node.name for one in view["problems"]):
                return "stays"
            if view["primary"] == node.name:
                self.insist("switchover", "--yes", codes=(Code.DONE, Code.REFUSED), but=node)
            return None

        return self.cluster.wait_until(settled, ERRAND_LIMIT_S, f"{node.name} leaves or stays") == "gone"

    def join(self, node: Node) -> None:
        """A member that was removed comes back as a new one, with nothing of its own."""
        self.down.add(node)
        node.lose_host()
        keep_logs(node, node.directory / f"{BEFORE}{time.time_ns()}")
        leaves = (path for path in node.directory.iterdir() if path.name not in FURNITURE)
        for path in (path for path in leaves if not path.name.startswith(BEFORE)):
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        shutil.rmtree(node.data_dir, ignore_errors=True)
        for other in self.cluster:
            if other is not node:
                self.cluster.entrust(other)
        role = node.config.get("role", "data")
        token = self.insist("members", "add", node.name, "--role", role, but=node).stdout.split()[3]

        def joined() -> bool:
            self.tend()
            return node.command("join", "--token", token).returncode == Code.DONE

        self.cluster.wait_until(joined, ERRAND_LIMIT_S, f"{node.name} joins")
        self.down.discard(node)
        node.start()

    def power_on(self, node: Node) -> None:
        """Start a node that a fault held down. If its process is still exiting, `tend` starts it later."""
        self.down.discard(node)
        if not node.running:
            node.start()

    def wait_until(self, predicate: Callable[[], T], limit_s: float, what: str) -> T:
        """Wait like `Cluster.wait_until`, and restart node processes that exit meanwhile."""

        def tended() -> T:
            self.tend()
            return predicate()

        return self.cluster.wait_until(tended, limit_s, what)

    def hold(self, duration_s: float) -> None:
        until_s = time.monotonic() + duration_s
        self.wait_until(lambda: time.monotonic() >= until_s, duration_s + ERRAND_LIMIT_S, "the fault has been held")

    def tend(self) -> None:
        """Start node processes that have ended unasked."""
        now_s = time.monotonic()
        for node in self.cluster:
            if node.running or node in self.down:
                self._ended_s.pop(node, None)
            elif now_s - self._ended_s.setdefault(node, now_s) > RESTART_SEC_S:
                node.start()
                self.restarts += 1

    def heal(self) -> None:
        """Whatever is left of faults; they end themselves, so it should be nothing."""
        self.network.heal()
        self.down.clear()
        self.silent.clear()

    def do_errands(self) -> None:
        """What is owed."""
        while self._owed:
            self._owed.pop(0)()

    def wait_whole(self, limit_s: float) -> Node:
        """One primary, all others stream; node processes that end are started again meanwhile.

        `primary.crash_loop` lasts for a fixed time after the last crash (R11), and the findings of backups until
        the next attempt succeeds. If only such findings are left within the limit, they get their time to clear.
        """
        slow_s = time.monotonic() + SLOW_S
        self.lingering.clear()

        def whole() -> Node | None:
            self.tend()
            if self.cluster.whole():
                return self.cluster.primary()
            if time.monotonic() > slow_s:
                problems = (problem for node in self.cluster for problem in view_of(node).get("problems", ()))
                self.lingering |= {(p["code"], p["member"]): f"{p['message']} ({p['hint']})" for p in problems}
            return None

        def whole_or_damped() -> Node | set[str] | bool:
            return whole() or (time.monotonic() > slow_s and self._only_damped())

        primary = self.cluster.wait_until(whole_or_damped, limit_s, "one primary, all others stream")
        if not isinstance(primary, Node):
            more_s = max(SLOW_TO_CLEAR_S[code] for code in primary)
            primary = self.cluster.wait_until(whole, more_s, f"{' and '.join(sorted(primary))} clears")
        self._end_commands()
        return primary

    def _only_damped(self) -> set[str]:
        """Return the findings if all of them are slow to clear."""
        codes = {problem["code"] for node in self.cluster for problem in node.view()["problems"]}
        return codes if codes <= SLOW_TO_CLEAR_S.keys() else set()

    def _end_commands(self) -> None:
        for command in self._commands:
            with command:
                try:
                    said, errors = command.communicate(timeout=COMMAND_LIMIT_S)
                finally:
                    command.kill()
            self.answers.append({"asked": command.args, "code": command.returncode, "said": said, "errors": errors})
            if command.returncode == Code.USAGE:
                raise AssertionError(f"an operator's command is none: {command.args}: {errors}")
        self._commands.clear()


def keep_logs(node: Node, directory: Path) -> None:
    directory.mkdir()
    for name in LOGS:
        file = node.directory / name
        if file.exists():
            shutil.copy(file, directory / file.name)


def stop(pids: list[int]) -> None:
    for pid in pids:
        send(pid, signal.SIGSTOP)


def go_on(pids: list[int]) -> None:
    for pid in pids:
        send(pid, signal.SIGCONT)


@contextmanager
def alternating(first: Callable[[], None], second: Callable[[], None], pauses_s: tuple[float, float]) -> Iterator[None]:
    """Both in turn, in a thread, with these pauses after each; `second` is the last."""
    over, raised = threading.Event(), list[BaseException]()

    def run() -> None:
        try:
            while not over.is_set():
                first()
                over.wait(pauses_s[0])
                second()
                over.wait(pauses_s[1])
        except BaseException as error:
            raised.append(error)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()
        if raised:
            raise raised[0]
