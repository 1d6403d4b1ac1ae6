"""The status page of two linked sites."""

import json

import pytest
from playwright.sync_api import expect

from tests.harness.operating import do
from tests.harness.sites import first, small_sites
from tests.ui.browser import PHONE, looked_at, says

MARKUP = "<img src=x onerror=alert(1)> & <b>"


@pytest.mark.timeout(600)
def test_both_sites_are_drawn_through_a_switchover_and_the_loss_of_one(visit):
    with small_sites() as sites:
        sites.start()
        sites.link()
        east, west = first(sites.east), first(sites.west)
        page, phone = visit(east), visit(west, viewport=PHONE, color_scheme="dark")
        says(page, ".site.primary", "east this siteprimary site✓ has the primary n1")
        says(page, ".site:not(.primary)", "weststandby site✓ follows east")
        says(page, "#linked", "Automatic site failoveroff")
        says(phone, ".site.primary", "eastprimary site✓ accepts writes ★ n1")
        says(phone, ".flow", "behind")
        looked_at(page, "sites")
        looked_at(phone, "sites-standby-phone")

        do(east, "site", "switchover", "--to", "west", "--yes")
        says(page, ".site.primary", "westprimary site✓ accepts writes ★ n4")
        says(page, "#term", "since a site switchover")

        sites.power_off(sites.west)
        says(page, ".site.unknown", "primary site, as last known? unknown: does not answer")
        says(page, ".flow", "lag unknown")
        says(page, "#linked", "! west does not answer")
        page.emulate_media(color_scheme="dark")
        looked_at(page, "sites-unknown")

        shown = east.get("overview")
        shown["sites"]["sites"][0] |= {"name": MARKUP, "members": MARKUP, "state": MARKUP}
        shown["sites"]["facts"][0] |= {"text": MARKUP, "detail": MARKUP}
        page.route("**/overview/stream?*", lambda route: route.fulfill(body=f"data: {json.dumps(shown)}\n\n"))
        page.reload()
        says(page, ".site.primary", MARKUP)
        says(page, "#linked", MARKUP)
        expect(page.locator("#sites img")).to_have_count(0)
        page.unroute_all(behavior="ignoreErrors")
