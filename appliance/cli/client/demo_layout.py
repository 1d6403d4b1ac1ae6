"""A demo's files: `demo.json`, and one directory per node with its node.yml, secrets, log and data.

A demo with two sites has a directory for each, with that site's nodes and certificates. A Citus demo has one for each
worker group.
"""

import json
import os
from collections.abc import Callable, Sequence
from dataclasses import asdict
from datetime import timedelta
from pathlib import Path

import yaml

from appliance.cli.term.exits import Code, CommandError
from appliance.config.errors import ConfigProblem
from appliance.config.model import NodeConfig
from appliance.frozen import frozen

ROOTS_DIRECTORY = Path("/var/tmp/appliance-demo")  # noqa: S108  # its owner and its mode are checked
MANIFEST = "demo.json"
HOST = "127.0.0.1"
CLUSTER = "demo"
SITES = ("east", "west")
"""The clusters of a demo with two sites. The first one starts as the primary site."""
APPLICATION = "app"
PREFERRED = {"raft": 7401, "http": 8008, "postgres": 5432}
ROUTER_PORT = 6543
AUTHORITY_LIFE = timedelta(days=3650)
CERTIFICATE_LIFE = timedelta(days=365)


@frozen
class DemoNode:
    name: str
    directory: Path
    """Also the node's state directory."""
    raft_port: int
    http_port: int
    postgres_port: int
    site: str = ""
    """Empty in a demo with one site."""
    group: int | None = None
    """The Citus group, or None in a demo without Citus."""

    @property
    def cluster(self) -> str:
        return "coordinator" if self.group == 0 else _folder(self.site, self.group) or CLUSTER

    @property
    def certificates(self) -> Path:
        """Return the directory of its cluster's CA and certificates."""
        return self.directory.with_name("tls")

    @property
    def config(self) -> Path:
        return self.directory / "node.yml"

    @property
    def data_dir(self) -> Path:
        return self.directory / "data"

    @property
    def log(self) -> Path:
        return self.directory / "node.log"

    @property
    def pid_file(self) -> Path:
        return self.directory / "node.pid"

    @property
    def hold(self) -> Path:
        """Return the file with the CLOCK_BOOTTIME before which the supervisor does not restart the node."""
        return self.directory / "hold"

    @property
    def api_url(self) -> str:
        return f"http://{HOST}:{self.http_port}"


@frozen
class DemoRouter:
    directory: Path

    @property
    def log(self) -> Path:
        return self.directory / "router.log"

    @property
    def pid_file(self) -> Path:
        return self.directory / "router.pid"

    @property
    def port_file(self) -> Path:
        return self.directory / "port"

    def port(self) -> int:
        """Return the port for writes, or 0 if no router has run here."""
        try:
            return int(self.port_file.read_bytes())
        except (OSError, ValueError):
            return 0

    def messages(self) -> list[str]:
        lines = self.log.read_text(encoding="utf-8", errors="replace").splitlines()
        return [line.split(" router: ", 1)[-1] for line in lines]


@frozen
class Layout:
    directory: Path
    nodes: tuple[DemoNode, ...]
    """The cluster that ordinary commands address. They never fall back to the other site."""
    other_site: tuple[DemoNode, ...] = ()
    workers: tuple[tuple[DemoNode, ...], ...] = ()
    """The Citus groups from 1 on. `nodes` is then the coordinator."""

    @property
    def all_nodes(self) -> tuple[DemoNode, ...]:
        return tuple(node for nodes in self.clusters for node in nodes)

    @property
    def entry_nodes(self) -> tuple[DemoNode, ...]:
        """Return the nodes that applications connect to."""
        return self.nodes + self.other_site

    @property
    def clusters(self) -> tuple[tuple[DemoNode, ...], ...]:
        return (self.nodes, self.other_site) if self.other_site else (self.nodes, *self.workers)

    def group(self, number: int) -> tuple[DemoNode, ...]:
        """Return the nodes of a Citus group. Raise CommandError if there is no such group."""
        if self.workers and number <= len(self.workers):
            return self.clusters[number]
        has = f"only the groups 0 to {len(self.workers)}" if self.workers else "no Citus groups; omit the option"
        raise CommandError(Code.USAGE, f"--group {number}: the demo in {self.directory} has {has}")

    @property
    def bundle(self) -> Path:
        """Return the file with the CAs of both sites, for clients. It exists only in a demo with two sites."""
        return self.directory / "sites-ca.crt"

    @property
    def router(self) -> DemoRouter:
        return DemoRouter(self.directory / "router")

    @property
    def supervisor_file(self) -> Path:
        return self.directory / "supervisor.pid"

    @property
    def ready_file(self) -> Path:
        return self.directory / "ready"

    @property
    def certificates(self) -> Path:
        """Return the directory of the CA and the node certificates. Demos from earlier versions have none."""
        return self.directory / "tls"

    @property
    def repository(self) -> Path:
        """Return the backup repository. It exists only if the demo was created with backups."""
        return self.directory / "repository"

    @property
    def has_commit_wait(self) -> bool:
        """Whether the demo was created with the commit wait module."""
        settings = yaml.safe_load(self.nodes[0].config.read_bytes())
        return "commit_wait" not in settings.get("bootstrap", {}).get("config", {})

    @staticmethod
    def load(directory: Path) -> "Layout":
        """Load the demo's manifest, given its directory or that of a site. Raise CommandError if there is no demo."""
        site, directory = (directory.name, directory.parent) if _is_site(directory) else ("", directory)
        try:
            manifest = json.loads((directory / MANIFEST).read_text(encoding="utf-8"))
            nodes = [
                DemoNode(directory=directory / _folder(n.get("site", ""), n.get("group")) / n["name"], **n)
                for n in manifest["nodes"]
            ]
        except PermissionError:
            raise  # a demo may exist there
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            why = (error.strerror or "unreadable").lower() if isinstance(error, OSError) else "invalid content"
            message = f"{directory}: no demo found ({MANIFEST}: {why}); start one with `appliance demo up`"
            raise CommandError(Code.USAGE, message) from None
        return _addressing(site or SITES[0], directory, nodes)

    def store(self, ttl: str, *, backups: bool = False, bin_dir: Path | None = None, commit_wait: bool = True) -> None:
        """Write all files. The manifest comes last, because it marks the others as complete."""
        config: dict[str, object] = {"ttl": ttl} if ttl else {}
        if not commit_wait:
            config["commit_wait"] = "off"
        if len(self.nodes) == 2:  # a demo of two nodes shows a failover, after which one is left
            config["synchronous_mode_strict"] = False
        files = {node: self._settings(node, dict(config), bin_dir, backups=backups) for node in self.all_nodes}
        _check(files[self.nodes[0]])
        self._issue()
        if backups:
            self.repository.mkdir(mode=0o700, exist_ok=True)
        for node, settings in files.items():
            node.directory.mkdir(mode=0o700, exist_ok=True)
            write(node.config, yaml.safe_dump(settings, sort_keys=False))
        nodes = [
            {k: v for k, v in asdict(node).items() if k != "directory" and v not in {"", None}}
            for node in self.all_nodes
        ]
        write(self.directory / MANIFEST, json.dumps({"nodes": nodes}, indent=2))

    def _issue(self) -> None:
        from appliance.node.tls import certificates  # slow to import, and `demo status` does not need it

        for first, *_ in self.clusters:
            certificates.make_authority(first.certificates, first.cluster, AUTHORITY_LIFE)
        for node in self.all_nodes:
            hosts = [HOST, "localhost", node.name]
            certificates.issue(node.certificates, node.name, hosts, CERTIFICATE_LIFE, node.certificates)
        if self.other_site:
            authorities = (first.certificates / "ca.crt" for first, *_ in self.clusters)
            write(self.bundle, "".join(file.read_text(encoding="utf-8") for file in authorities))

    def _settings(
        self, node: DemoNode, config: dict[str, object], bin_dir: Path | None, *, backups: bool
    ) -> dict[str, object]:
        if node.group is not None:
            config["citus"] = {"group": node.group, "database": APPLICATION}
        return {
            "name": node.name,
            "cluster": node.cluster,
            "members": {
                other.name: f"{HOST}:{other.raft_port}" for other in self.all_nodes if other.cluster == node.cluster
            },
            "state_dir": str(node.directory),
            "raft": {"listen": f"{HOST}:{node.raft_port}"},
            "http": {"listen": f"{HOST}:{node.http_port}", "open": "all"},
            "postgresql": {"listen": f"{HOST}:{node.postgres_port}", **({"bin_dir": str(bin_dir)} if bin_dir else {})},
            "bootstrap": {
                "config": config | ({"backup": {"enabled": True}} if backups else {}),
                "application": {"user": APPLICATION, "database": APPLICATION},
            },
            "tls": {
                "ca": str(node.certificates / "ca.crt"),
                "cert": str(node.certificates / f"{node.name}.crt"),
                "key": str(node.certificates / f"{node.name}.key"),
            },
            "log": {"format": "json"},
            **({"backup": {"repository": {"path": str(self.repository)}}} if backups else {}),
        }


def _folder(site: str, group: int | None) -> str:
    return f"worker{group}" if group else site


def _addressing(site: str, directory: Path, nodes: Sequence[DemoNode]) -> Layout:
    if numbers := sorted({node.group for node in nodes if node.group is not None}):
        coordinator, *workers = (tuple(node for node in nodes if node.group == number) for number in numbers)
        return Layout(directory, coordinator, workers=tuple(workers))
    own = tuple(node for node in nodes if node.site in {"", site})
    return Layout(directory, own, tuple(node for node in nodes if node not in own))


def _is_site(directory: Path) -> bool:
    return (
        directory.name in SITES
        and is_demo(directory.parent)
        and not is_demo(directory)
        and os.path.isdir(directory / "tls")
    )


def _check(settings: dict[str, object]) -> None:
    """Validate the settings before anything is written, because the options may produce an invalid node.yml."""
    try:
        NodeConfig.read(settings)
    except ConfigProblem as problem:
        first, *others = problem.problems
        raise CommandError(Code.USAGE, first, others) from None


def write(path: Path, text: str) -> None:
    """Write a file atomically, private to the directory's owner. Root may write to a demo that another user runs."""
    fresh = path.with_name(f".{path.name}.new")
    descriptor = made_anew(fresh)
    if os.geteuid() == 0:
        owner = path.parent.stat()
        os.fchown(descriptor, owner.st_uid, owner.st_gid)
    with open(descriptor, "w", encoding="utf-8") as file:
        file.write(text)
    fresh.rename(path)


def made_anew(path: Path) -> int:
    """Create a file with mode 0600 and return its descriptor. Never follow a link: another user may own the parent."""
    path.unlink(missing_ok=True)
    return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)


def supervisor_log(directory: Path) -> Path:
    return directory / "supervisor.log"


def default_directory() -> Path:
    """Return the default demo directory. Root's is outside its home, which the run user may be unable to enter."""
    if os.geteuid() == 0:
        return ROOTS_DIRECTORY
    state = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    return Path(state) / "appliance" / "demo"


def chosen(directory: str) -> Path:
    """Return the demo directory: `--dir`, or else the demo that --config names, or else the default.

    The directory of a site stands for its demo.
    """
    named = directory or os.environ.get("APPLIANCE_CONFIG", "")
    if named and _is_site(Path(named).absolute()):
        return Path(named).absolute().parent
    if named and (directory or is_demo(Path(named))):
        return Path(named).absolute()
    return default_directory()


def is_demo(directory: Path) -> bool:
    return os.path.exists(directory / MANIFEST)  # also False if this user has no access


def plan(directory: Path, count: int, reserve_from: Callable[[int], int], sites: int = 1, workers: int = 0) -> Layout:
    """Plan `count` nodes per cluster. `reserve_from` reserves and returns the first free port from a given one on."""
    groups: Sequence[int | None] = range(workers + 1) if workers else (None,)
    places = [(site, group) for site in (SITES if sites > 1 else ("",)) for group in groups for _ in range(count)]
    nodes = [
        DemoNode(
            name=f"n{number}",
            directory=directory / _folder(site, group) / f"n{number}",
            raft_port=reserve_from(PREFERRED["raft"]),
            http_port=reserve_from(PREFERRED["http"]),
            postgres_port=reserve_from(PREFERRED["postgres"]),
            site=site,
            group=group,
        )
        for number, (site, group) in enumerate(places, 1)
    ]
    return _addressing(SITES[0], directory, nodes)
