"""A real browser and a real terminal before real nodes."""

import shutil
from urllib.parse import urlsplit

import pytest

from tests.harness.cluster import Cluster
from tests.harness.evidence import pytest_runtest_makereport  # noqa: F401  # pytest finds it here
from tests.nodes.conftest import cluster, shared  # noqa: F401  # the same
from tests.ui.browser import DESK, chromium, url_of


@pytest.fixture(scope="module")
def browser():
    if shutil.which("chromium") is None:
        pytest.skip("chromium is not installed")
    with chromium() as launched:
        yield launched


@pytest.fixture
def visit(browser):
    """Opens a node's page. None may ask a stranger for anything, break its policy or throw."""
    pages, asked, errors, ours = [], set(), [], set()

    def heard(message):
        if any(words in message.text for words in ("Content Security", "Cannot read", "ReferenceError", "attribute")):
            errors.append(message.text)

    def opened(node, path="/", host="", **options):
        ours.update([url_of(node, host), *(url_of(n) for living in Cluster.living for n in living)])
        pages.append(page := browser.new_page(**{"viewport": DESK, **options}))
        page.on("request", lambda request: asked.add("{}://{}".format(*urlsplit(request.url))))
        page.on("pageerror", errors.append)
        page.on("console", heard)
        page.goto(url_of(node, host) + path)
        if path == "/":
            page.wait_for_url("**/ui/")
        return page

    yield opened
    for page in pages:
        page.close()
    assert asked
    assert (asked - ours, errors) == (set(), [])
