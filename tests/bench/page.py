"""What the status page costs the browser and the node that serves it."""

import selectors
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack

import psutil

from appliance.api.page.feed import FRAME_S
from tests.bench.result import Result
from tests.harness.cluster import Cluster
from tests.harness.node import Node
from tests.ui.browser import DESK, chromium, says, url_of

PAGES = 50
WINDOW_S = 10.0
_WHEN_TOLD = """new MutationObserver(() => {
  if (document.querySelector(".told")) requestAnimationFrame(() => window.told ??= performance.now());
}).observe(document, { subtree: true, attributeFilter: ["class"] })"""
_PAINTED = "[performance.getEntriesByName('first-contentful-paint')[0].startTime, window.told]"


def page(cluster: Cluster, runs: int) -> Iterator[Result]:
    node = cluster.primary()
    painted, told, cpu = zip(*in_a_browser(node, runs), strict=True)
    yield Result("page-paint", "the page: first paint", "ms", painted)
    yield Result("page-verdict", "the page: verdict and topology drawn", "ms", told)
    yield Result("page-browser", "an open page costs all processes of the browser", "% of a core", cpu)
    none, one, many = zip(*([serving(node, pages) for pages in (0, 1, PAGES)] for _ in range(runs)), strict=True)
    late = f"latest raft tick of the last minute: {1000 * node.metrics()['appliance_raft_tick_late_seconds']:.0f} ms"
    for pages, used, notes in ((1, one, ""), (PAGES, many, late)):
        more = tuple(a - b for a, b in zip(used, none, strict=True))
        yield Result(f"page-{pages}", f"{pages} open: the node process uses more", "% of a core", more, notes)


def in_a_browser(node: Node, runs: int) -> Iterator[tuple[float, float, float]]:
    """Each time with nothing cached. Its CPU is what it uses beyond an empty tab."""
    with chromium() as browser:
        for _ in range(runs):
            tab = browser.new_page(viewport=DESK)
            empty = _browser_percent()
            tab.add_init_script(_WHEN_TOLD)
            tab.goto(f"{url_of(node)}/ui/")
            used = _browser_percent()
            says(tab, "#verdict", "healthy")
            yield (*tab.evaluate(_PAINTED), used - empty)
            tab.close()


def _browser_percent() -> float:
    def used() -> dict[int, float]:
        found = (p.as_dict(["pid", "name", "cpu_times"]) for p in psutil.Process().children(recursive=True))
        return {p["pid"]: sum(p["cpu_times"][:2]) for p in found if p["name"] == "chromium"}

    time.sleep(5.0)
    before = used()
    time.sleep(WINDOW_S)
    return 100 * sum(s - before.get(pid, 0.0) for pid, s in used().items()) / WINDOW_S


def serving(node: Node, pages: int, window_s: float = WINDOW_S) -> float:
    """Per cent of a core while it feeds so many streams, which is all that an open page asks of it."""
    process = psutil.Process(node.pid)
    with ExitStack() as opened, selectors.DefaultSelector() as ready:
        frames = [0] * pages
        process.cpu_percent()
        for number in range(pages):
            client = opened.enter_context(socket.create_connection((node.place.host, node.place.http_port), 5))
            client.sendall(b"GET /api/v1/overview/stream HTTP/1.1\r\nHost: bench\r\n\r\n")
            ready.register(client, selectors.EVENT_READ, number)
        until_s = time.monotonic() + window_s
        while time.monotonic() < until_s:
            for key, _ in ready.select(0.1):
                frames[key.data] += key.fileobj.recv(1 << 20).count(b"data: ")
        assert all(count >= window_s / FRAME_S - 1 for count in frames), frames
        return process.cpu_percent()
