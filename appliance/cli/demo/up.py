"""`demo up`: create a cluster, wait until it is healthy, and supervise it."""

import contextlib
import secrets
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from appliance.cli.client.api import Client, Document, cluster_problems, leader_of
from appliance.cli.client.demo_layout import (
    ROUTER_PORT,
    SITES,
    DemoNode,
    Layout,
    chosen,
    default_directory,
    is_demo,
    made_anew,
    plan,
    supervisor_log,
)
from appliance.cli.demo.machine import WITHOUT_MODULES, backup_obstacle, citus_bin_dir, provide_module
from appliance.cli.demo.place import become_run_user, prepare
from appliance.cli.demo.ports import Ports
from appliance.cli.demo.processes import noted, own_command
from appliance.cli.demo.router import RouterProcess, expect_pgbouncer, stop_router
from appliance.cli.demo.status import demo_client, demo_uri, router_uris
from appliance.cli.demo.supervisor import Supervisor, last_line
from appliance.cli.handlers.operation import expect_bootstrap
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say
from appliance.cli.term.progress import Bar, waiting
from appliance.frozen import frozen
from appliance.words import counted, escaped

LOOK_S = 0.1
LINK_LIMIT_S = 40.0
SETTLE_S = 5.0
EXITS_LIMIT = 3
"""Startup fails if a node exits this many times before the cluster is ready."""


@frozen
class Asked:
    nodes: int
    ttl: str
    timeout_s: float
    sites: int = 1
    workers: int = 0
    router: bool = False


def foreground(directory: str, asked: Asked) -> None:
    """Run the demo until a signal stops it. All of its processes have exited on return."""
    place = chosen(directory)
    # Compare before dropping privileges: root and the run user have different default directories.
    default = place == default_directory()
    _prepare(place, asked)
    become_run_user(place)
    with contextlib.closing(Ports()) as ports:
        layout = _layout(place, asked, ports)
        _supervise(layout, _router(layout, asked, ports), asked.timeout_s, default=default)
    say(sys.stderr, f"stopped; the data is in {place}: `demo up` starts it again, `demo down` removes it")


def _prepare(place: Path, asked: Asked) -> None:
    _expect_sites(place, asked)
    _expect_citus(place, asked)
    _expect_router(place, asked)
    prepare(place)


def _expect_sites(place: Path, asked: Asked) -> None:
    if asked.sites > 1 and is_demo(place) and not Layout.load(place).other_site:
        message = f"the demo in {place} has one site; delete it with `appliance demo down`, or choose another --dir"
        raise CommandError(Code.REFUSED, message)


def _expect_citus(place: Path, asked: Asked) -> None:
    if not asked.workers:
        return
    if asked.sites > 1:
        raise CommandError(Code.USAGE, "--citus cannot be combined with --sites 2: a Citus group has no second site")
    if not is_demo(place):
        citus_bin_dir()
    elif (present := len(Layout.load(place).workers)) != asked.workers:
        fix = "omit --citus, delete it with `appliance demo down`, or choose another --dir"
        raise CommandError(Code.REFUSED, f"the demo in {place} has {counted(present, 'Citus worker group')}; {fix}")


def _expect_router(place: Path, asked: Asked) -> None:
    if not asked.router:
        return
    if asked.workers or (is_demo(place) and Layout.load(place).workers):
        message = "--router cannot be combined with Citus, which admits no router from a member's address"
        raise CommandError(Code.USAGE, message)
    expect_pgbouncer()


def _router(layout: Layout, asked: Asked, ports: Ports) -> RouterProcess | None:
    if not (asked.router or layout.router.port()):
        return None
    stop_router(layout)  # that of a killed supervisor
    return RouterProcess(layout, ports.reserve_adjacent(layout.router.port() or ROUTER_PORT, 3))


def _start_router(supervisor: Supervisor, router: RouterProcess, timeout_s: float) -> bool:
    deadline_s = time.monotonic() + timeout_s
    while not supervisor.stopping and (missing := router.start()):
        if time.monotonic() > deadline_s:
            raise CommandError(Code.FAILED, f"the router is not ready after {timeout_s:g} s: {missing}")
        supervisor.poll()
        supervisor.pause()
    return not supervisor.stopping


def _supervise(layout: Layout, router: RouterProcess | None, timeout_s: float, *, default: bool) -> None:
    supervisor = Supervisor(layout)
    with supervisor.supervising():
        if _bring_up(supervisor, timeout_s) and (router is None or _start_router(supervisor, router, timeout_s)):
            layout.ready_file.touch()
            _announce(layout, default=default)
            say(sys.stdout, "or      Ctrl-C here", "")
        while not supervisor.stopping:
            supervisor.poll()
            if router is not None:
                router.keep_running()
            supervisor.pause()
        say(sys.stderr, "stopping the nodes")


def _layout(place: Path, asked: Asked, ports: Ports) -> Layout:
    if is_demo(place):
        layout = Layout.load(place)
        ports.reserve_existing(layout)
        provide_module(place, citus=bool(layout.workers))
        say(sys.stderr, f"starting the {len(layout.all_nodes)} existing nodes in {place} with their original settings")
        return layout
    layout = plan(place, asked.nodes, ports.reserve_from, asked.sites, asked.workers)
    bin_dir = citus_bin_dir() if asked.workers else None
    has_module = provide_module(place, citus=bool(asked.workers))
    backups = not (layout.other_site or layout.workers or backup_obstacle())
    layout.store(asked.ttl, backups=backups, bin_dir=bin_dir, commit_wait=has_module)
    return layout


def _bring_up(supervisor: Supervisor, timeout_s: float) -> bool:
    """Bootstrap and wait until all standbys stream. Return False if stopped first; raise CommandError on failure."""
    layout, began_s = supervisor.layout, time.monotonic()
    starts = [_Start(nodes, layout, began_s) for nodes in layout.clusters]
    deadline_s = began_s + timeout_s
    while not supervisor.stopping:
        supervisor.poll()
        start = next((start for start in starts if not start.done()), None)
        if start is None:
            return _settle(supervisor, deadline_s)
        for child in supervisor.children:
            if child.exits >= EXITS_LIMIT:
                raise _failed(child.node, f"node {child.node.name} keeps exiting")
        if time.monotonic() > deadline_s:
            what = f"site {start.site}" if start.site else start.label or "the cluster"
            raise _failed(start.nodes[0], f"{what} is not ready after {timeout_s:g} s: {start.missing}")
        supervisor.pause()
    return False


def _settle(supervisor: Supervisor, deadline_s: float) -> bool:
    """Wait until the status is healthy. A lasting problem does not fail the start; `_announce` names it."""
    until_s, announced = time.monotonic() + SETTLE_S, False
    while not supervisor.stopping and time.monotonic() < min(until_s, deadline_s):
        supervisor.poll()
        codes = {problem["code"] for problem in _problems(supervisor.layout)}
        if not codes:
            break
        if "backup.none" in codes and not codes & {"backup.failed", "archive.failing"}:
            if not announced:
                say(sys.stderr, "         taking the first backup")
            until_s, announced = time.monotonic() + SETTLE_S, True
        supervisor.pause()
    return not supervisor.stopping


def _problems(layout: Layout) -> list[Document]:
    try:
        return [problem for nodes in layout.clusters for problem in demo_client(nodes).cluster()["problems"]]
    except CommandError as error:
        return [{"code": "", "message": str(error)}]


def _announce(layout: Layout, *, default: bool) -> None:
    say(sys.stderr, *(escaped(f"not healthy: {problem['message']}") for problem in _problems(layout)))
    if not layout.has_commit_wait:
        say(sys.stderr, WITHOUT_MODULES)
    if layout.router.port():
        say(sys.stderr, *(line for line in layout.router.messages() if line.startswith("warning")))
    say(sys.stdout, *banner(layout, default=default))


def _failed(node: DemoNode, what: str) -> CommandError:
    return CommandError(Code.FAILED, f"{what}; the last line of {node.log} is:", [last_line(node)])


class _Start:
    """Startup progress: retry the bootstrap until it is accepted or already done, then wait for the standbys.

    The second site is linked to the first one before its bootstrap, and a Citus worker to the coordinator after it.
    """

    def __init__(self, nodes: Sequence[DemoNode], layout: Layout, began_s: float) -> None:
        self.client = demo_client(nodes)
        # Always bootstrap on the first node, so that every demo starts with the same primary.
        self.first = Client(self.client.endpoints[:1])
        self.nodes, self.site = nodes, nodes[0].site
        self.source = layout.nodes if nodes == layout.other_site else ()
        self.coordinator = layout.nodes if nodes in layout.workers else ()
        self.label = nodes[0].cluster if len(layout.clusters) > 1 else ""
        self.bootstrapped = False
        self.missing = "the nodes do not answer yet"
        self._shown = ""
        self._operation = ""
        self._token = ""
        self._began_s = began_s

    def done(self) -> bool:
        try:
            if not self.bootstrapped:
                self._bootstrap()
            view = self.client.cluster()
            # The first site is ready before the link exists, so its view of the link is checked here.
            views = [view, demo_client(self.source).cluster()] if self.source else []
        except CommandError as error:
            self.missing = " ".join([str(error), *error.lines])
            return False
        expect_bootstrap(view, self._operation)
        kind, self.missing = _missing(view, len(self.nodes))
        if not self.missing and (waiting := next(filter(None, map(_peer_problem, views)), "")):
            kind, self.missing = "peer", waiting
        if not self.missing and self.coordinator and (waiting := self._register(view)):
            kind, self.missing = "citus", waiting
        if kind != self._shown:
            took_s = time.monotonic() - self._began_s
            say(sys.stderr, f"{took_s:5.1f} s  {self.label and f'{self.label}: '}{self.missing or 'all nodes are up'}")
            self._shown = kind
        return not self.missing

    def _bootstrap(self) -> None:
        body = {}
        if self.source:
            self._link()
            body["standby_of"] = self.source[0].site
        self._operation = secrets.token_hex(8)
        answer = self.first.change("/api/v1/bootstrap", body, operation=self._operation)
        if not answer.ok and answer.code not in {"bootstrap.done", "bootstrap.running"}:
            # For example, the node has not reported to the Raft leader yet. The caller retries.
            raise CommandError(Code.REFUSED, f"bootstrap: {answer.text('detail')}")
        self.bootstrapped = True

    def _link(self) -> None:
        """Link a new site. One that has data and no link stays so, because the user has removed the link."""
        view = self.first.cluster()
        if not (view["site"] or view["system_identifier"]):
            self._accept(self.source, "site")

    def _register(self, view: Document) -> str:
        """Link a new worker, and return what it waits for. One that the user has removed or disabled stays so."""
        number, was_linked = self.nodes[0].group, self.nodes[0].directory.with_name("linked")
        try:
            groups = _groups(demo_client(self.coordinator).cluster())
            if not was_linked.exists() and not (number in groups and 0 in _groups(view)):
                if not all(group["citus"] for group in (*groups.values(), *_groups(view).values())):
                    return "Citus is not set up yet"
                self._accept(self.coordinator, "citus")
                return "not in pg_dist_node yet"
        except CommandError as error:
            return " ".join([str(error), *error.lines])
        was_linked.touch()
        own = groups.get(number)
        if own is None or own["removal"] or own["registration"] == "inactive":
            return ""
        is_ready = (own["link"], own["primary"], own["registration"]) == ("up", view["primary"], "current")
        return "" if is_ready else f"the link is {own['link']}, and the rows in pg_dist_node are {own['registration']}"

    def _accept(self, inviter: Sequence[DemoNode], kind: str) -> None:
        if not self._token:
            body = {"peer": self.label, "kind": kind}
            self._token = _change(demo_client(inviter), "link invite", "/api/v1/links/invitations", body)["token"]
        _change(self.first, "link accept", "/api/v1/links", {"token": self._token})


def _groups(view: Document) -> dict[int | None, Document]:
    return {group["group"]: group for group in view["citus"]["groups"]} if view["citus"] else {}


def _change(client: Client, what: str, path: str, body: Document) -> Document:
    answer = client.change(path, body, limit_s=LINK_LIMIT_S)
    if not answer.ok:
        raise CommandError(Code.REFUSED, f"{what}: {answer.text('detail')}")
    document: Document = answer.body
    return document


def _peer_problem(view: Document) -> str:
    """Return what this site knows against a site switchover, or an empty string."""
    site = view["site"]
    return "" if site is None or site["peer_ready"] else f"{site['peer']} {site['peer_problem'] or 'does not answer'}"


def _missing(view: Document, nodes: int) -> tuple[str, str]:
    """Return the kind of thing that the cluster is waiting for, and a message whose numbers may keep changing.

    The message is empty once the primary accepts writes and every other node is streaming.
    """
    if not view["quorum"]:
        return "quorum", view["waiting_for"] or "no quorum yet"
    leader = leader_of(view) if view["name"] in SITES else view["primary"]
    if not leader:
        return "primary", "no primary yet"
    critical = [problem for problem in cluster_problems(view) if problem["severity"] == "critical"]
    if critical:
        return critical[0]["code"], critical[0]["message"]
    streaming = [m for m in view["members"] if m["name"] == leader or m["state"] == "streaming"]
    message = "" if len(streaming) == nodes else f"{len(streaming)} of {nodes} nodes are ready"
    return message or "up", message


def _router_lines(layout: Layout) -> list[str]:
    session, pooled = router_uris(layout)
    return [f"router  {session}", f"pooled  {pooled}"]


def banner(layout: Layout, *, default: bool) -> list[str]:
    command, where = _command(), "" if default else f" --dir {layout.directory}"
    return [
        "",
        f"DSN     {demo_uri(layout)}",
        *(_router_lines(layout) if layout.router.port() else ()),
        *(f"{node.name:7} {node.api_url}/   (data {node.data_dir})" for node in layout.all_nodes),
        f"backups {_backups(layout)}",
        "",
        f"try     any of these addresses in a browser, or {command} top --config {layout.directory}",
        f"        {command} demo load{where}",
        f"        {command} demo kill-primary{where}",
        *(_site_commands(layout, command) if layout.other_site else ()),
        *(_citus_commands(layout, command, where) if layout.workers else ()),
        f"stop    {command} demo down{where}",
    ]


def _site_commands(layout: Layout, command: str) -> list[str]:
    east, west = (layout.directory / site for site in SITES)
    return [
        f"sites   {command} status --config {east}",
        f"        {command} status --config {west}",
        f"        {command} site switchover --to {west.name} --config {east}",
    ]


def _citus_commands(layout: Layout, command: str, where: str) -> list[str]:
    return [
        f"citus   {command} citus status --config {layout.directory}",
        f"        {command} status --group 1 --config {layout.directory}",
        f"        {command} demo kill-primary --group 1{where}",
    ]


def _backups(layout: Layout) -> str:
    if layout.repository.exists():
        return f"on, in {layout.repository}; `backup list` shows them"
    if layout.other_site:
        return "off: a demo with two sites takes none"
    if layout.workers:
        return "off: a Citus demo takes none"
    if reason := backup_obstacle():
        return f"off: {reason}, then run `demo down` and `demo up`"
    return "off: this demo was created without them; `demo down` deletes it, and `demo up` then has backups"


def _command() -> str:
    """Return the command name to show, with its full path if it is not in PATH."""
    beside = Path(sys.executable).with_name("appliance")
    return str(beside) if shutil.which("appliance") is None and beside.exists() else "appliance"


def detached(directory: str, asked: Asked) -> None:
    """Run `demo up` in the background and return when the cluster is ready."""
    place = chosen(directory)
    _prepare(place, asked)
    command = [*own_command(), "demo", "up", "--dir", str(place)]
    command += ["--nodes", str(asked.nodes), "--ttl", asked.ttl, "--timeout", f"{asked.timeout_s:g}s"]
    command += ["--sites", str(asked.sites), *(("--citus", str(asked.workers)) if asked.workers else ())]
    command += ["--router"] * asked.router
    log = supervisor_log(place)
    # The log is private because it contains the connection string with the password.
    with open(made_anew(log), "wb") as output:
        child = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
        )
    try:
        with waiting("starting the nodes") as bar:
            _wait_ready(place, child, bar)
    except BaseException:
        # Leave no background process behind after a failed or interrupted start.
        child.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            child.wait(60)
        raise
    _announce(Layout.load(place), default=place == default_directory())
    say(sys.stderr, f"the supervisor runs as pid {child.pid} and logs to {log}")


def _wait_ready(place: Path, child: subprocess.Popen[bytes], bar: Bar) -> None:
    while True:
        code = child.poll()
        lines = supervisor_log(place).read_text(encoding="utf-8", errors="replace").splitlines()
        bar.words = lines[-1].rpartition("  ")[2] if lines else bar.words
        if code is not None:
            raise CommandError(Code.FAILED if code <= 0 else Code(code), "the demo did not start:", lines[-10:])
        if is_demo(place):
            layout = Layout.load(place)
            running = noted(layout.supervisor_file)
            if running is not None and running.pid == child.pid and layout.ready_file.exists():
                return
        time.sleep(LOOK_S)
