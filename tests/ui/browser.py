"""Debian's Chromium, and what is asked of every state of the page."""

import os
import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, Page, expect, sync_playwright

from tests.harness.node import Node
from tests.harness.processes import send

DESK = {"width": 1280, "height": 1000}
PHONE = {"width": 375, "height": 740}


@contextmanager
def chromium() -> Iterator[Browser]:
    """Any name below `.test` is this host, as a balancer's or a tunnel's would be."""
    with sync_playwright() as driver:
        names = "--host-resolver-rules=MAP *.test 127.0.0.1"
        browser = driver.chromium.launch(
            executable_path=shutil.which("chromium"), args=[names, "--no-proxy-server", "--disable-gpu"]
        )
        expect.set_options(timeout=20_000)
        yield browser
        browser.close()


def url_of(node: Node, host: str = "") -> str:
    return f"http://{host or node.place.host}:{node.place.http_port}"


def says(page: Page, where: str, words: str) -> None:
    expect(page.locator(where)).to_contain_text(words)


def unlock(page: Page, token: str) -> None:
    page.get_by_label("Token").fill(token)
    page.keyboard.press("Enter")


def token_of(node: Node, name: str, scope: str) -> str:
    made = node.command("tokens", "create", name, "--scope", scope)
    assert made.returncode == 0, made
    return made.stdout.strip()


def looked_at(page: Page, name: str | None) -> None:
    """Nothing sticks out, and axe-core finds nothing. `./dev pictures` keeps the picture if it has a name."""
    kept = os.environ.get("APPLIANCE_TEST_PICTURES")
    page.screenshot(path=Path(kept, f"{name}.png") if kept and name else None, full_page=True)
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    assert not (_violations(page) and _violations(page))  # twice: an element may be replaced while it is judged


def keep_top(page: Page, name: str, last: str) -> None:
    """For `./dev pictures`: keep the page down to the section that holds the element `last`."""
    if directory := os.environ.get("APPLIANCE_TEST_PICTURES"):
        box = page.locator("section", has=page.locator(last)).bounding_box()
        clip = {"x": 0, "y": 0, "width": DESK["width"], "height": box["y"] + box["height"] + 10}
        page.screenshot(path=Path(directory, f"{name}.png"), clip=clip)


def _violations(page: Page) -> list[tuple[str, str]]:
    found = Axe().run(page).response
    assert found["passes"]
    return [(node["html"], node["failureSummary"]) for rule in found["violations"] for node in rule["nodes"]]


@contextmanager
def held(node: Node, process: str) -> Iterator[None]:
    """One process of its PostgreSQL stands still, so that what takes a moment can be looked at."""
    pid = next(pid for pid, line in node.postgres_processes().items() if process in line)
    send(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        send(pid, signal.SIGCONT)
