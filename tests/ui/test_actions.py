"""Each action of the page: not without a token, and not before its checks were shown."""

import re
import signal

import pytest
from playwright.sync_api import expect

from tests.harness.operating import configured, do
from tests.ui.browser import PHONE, held, looked_at, says, token_of, unlock


@pytest.fixture
def page(cluster, visit):
    node = cluster.standbys()[0]
    page = visit(node)
    unlock(page, token_of(node, f"anna-{len(node.get('tokens')['tokens'])}", "operate"))
    says(page, "#said", "Unlocked")
    return page


def begin(page, action):
    page.get_by_role("button", name=f"{action}…").click()


def confirm(page):
    says(page, "#answer", "Checks passed")
    page.click("#confirm")
    expect(page.get_by_role("dialog")).to_be_hidden()


def ended(cluster, kind):
    def last():
        return [o for o in cluster["n1"].get("operations")["operations"] if o["kind"] == kind][-1]

    cluster.wait_until(lambda: last()["phase"] == "done", 40, f"the {kind} is done")
    assert last()["requester"].startswith("anna")
    return cluster.wait_whole()


def test_without_the_right_nothing_happens_even_if_the_buttons_are_forced(cluster, visit):
    node = cluster.primary()
    token, page = token_of(node, "reader", "read"), visit(node)

    def forced(action, refusal):
        page.get_by_role("button", name=f"{action}…").evaluate("b => { b.disabled = false; b.click() }")
        says(page, "#answer", refusal)
        expect(page.locator("#confirm")).to_be_disabled()
        page.locator("#confirm").evaluate("b => { b.disabled = false; b.click() }")
        says(page, "#said", f"{action}: {refusal}")
        page.keyboard.press("Escape")

    assert node.command("pause", "--yes").returncode == 0
    forced("Resume", "authentication failed")
    assert node.view()["pause"] is not None
    assert node.command("resume", "--yes").returncode == 0
    before = node.get("operations")
    unlock(page, "guessed")
    says(page, "#said", "Invalid token")
    expect(page.locator("#actions button:disabled")).to_have_count(4)
    for action in ("Switch over", "Pause", "Restart pending", "Reinit"):
        forced(action, "authentication failed")
    unlock(page, token)
    says(page, "#said", "This token can only view")
    expect(page.locator("#actions button:disabled")).to_have_count(4)
    forced("Pause", "permission denied: reader from 127.0.0.1 has scope read")
    assert (node.get("operations"), node.view()["pause"]) == (before, None)


def test_a_switchover_by_the_keyboard_alone(cluster, page):
    old, target = cluster.primary(), cluster.standbys()[1]
    page.keyboard.press("Enter")
    says(page, "#answer", "Checks passed")
    for key in (*["Shift+Tab"] * 3, "End"):
        page.keyboard.press(key)
    says(page, "#answer", "Checks passed")
    says(page, "#checks", f"✓ {target.name}")
    looked_at(page, "switchover")
    assert cluster.primary() is old
    for key in (*["Tab"] * 5, "Enter"):
        page.keyboard.press(key)
    says(page, ".box.primary", f"★ {target.name}")
    assert ended(cluster, "switchover") is target


def test_pause_and_resume_also_through_another_member(cluster, page):
    serving = cluster.standbys()[0]
    begin(page, "Pause")
    page.get_by_label("For", exact=True).fill("soon")
    says(page, "#answer", "✗ Refused for: ")
    for bare in ("30", "0"):
        page.get_by_label("For", exact=True).fill(bare)
        says(page, "#answer", "add a unit")
    page.get_by_label("For", exact=True).fill("30min")
    says(page, "#checks", "disabled until 20")
    page.get_by_label("Reason").fill("storage <b>migration</b>")
    confirm(page)
    says(page, "#verdict", "paused, no failover")
    says(page, "#notice", "storage <b>migration</b>")
    looked_at(page, "paused")
    cluster.lead(cluster.primary())  # or the check would meet an election
    serving.end(signal.SIGKILL)
    says(page, "#source", f"live from {cluster.primary().name}")
    begin(page, "Resume")
    confirm(page)
    assert cluster.primary().view()["pause"] is None
    serving.start()
    cluster.wait_whole()


def test_reinit(cluster, page):
    node = cluster.standbys()[1]
    begin(page, "Reinit")
    page.get_by_label("Member", exact=True).select_option(node.name)
    with held(cluster.primary(), "checkpointer"):
        confirm(page)
        expect(page.get_by_role("progressbar", name=f"reinit of {node.name}")).to_be_visible()
    says(page, "#said", f"done, reinitialized: {node.name}")
    ended(cluster, "reinit")
    assert node.logged("job.ended", job="clone")


def test_restart_pending(cluster, page):
    begin(page, "Restart pending")
    says(page, "#answer", "Refused")
    with configured(cluster, {"postgresql.parameters.max_files_per_process": 900}):
        expect(page.locator("td", has_text="restart pending")).to_have_count(3)
        page.click("#again")
        first, second = cluster.standbys()
        with held(second, "checkpointer"):
            confirm(page)
            says(page, "#operations", f"✓ {first.name}")
            looked_at(page, "operation")
        ended(cluster, "restart")
        assert {node.sql("SHOW max_files_per_process")[0][0] for node in cluster} == {"900"}
    expect(page.locator("td", has_text="restart pending")).to_have_count(3)
    do(cluster.primary(), "restart", "--all", "--pending", "--rolling")
    cluster.wait_whole()


def test_an_open_dialog_checks_again_after_the_primary_has_changed(cluster, page):
    begin(page, "Switch over")
    says(page, "#answer", "Checks passed")
    do(cluster.primary(), "switchover")
    cluster.wait_whole()
    says(page, "#answer", "Refused")
    expect(page.locator("#confirm")).to_be_disabled()


def test_a_refusal_names_the_dialogs_field_instead_of_an_option(cluster, page):
    do(cluster.primary(), "pause")
    try:
        begin(page, "Switch over")
        says(page, "#answer", "name a target (the field “To”)")
    finally:
        do(cluster.primary(), "resume")


def test_a_revoked_token_locks_the_page(cluster, visit):
    node = cluster.primary()
    page = visit(node)
    unlock(page, token_of(node, "leaver", "operate"))
    says(page, "#said", "Unlocked")
    do(node, "tokens", "revoke", "leaver")
    page.get_by_role("button", name="Pause…").evaluate("button => button.click()")
    says(page, "#said", "revoked")
    page.keyboard.press("Escape")
    expect(page.get_by_label("Token")).to_be_visible()
    expect(page.locator("#actions button:disabled")).to_have_count(4)


def test_maintenance_is_not_green_and_has_its_reason_and_end(cluster, visit):
    primary, standby = cluster.primary(), cluster.standbys()[0]
    page = visit(primary)
    do(primary, "maintenance", "on", standby.name, "--for", "1h", "--reason", "new disk")
    try:
        says(page, "#notice", "is in maintenance by")
        expect(page.locator("#notice")).to_contain_text(re.compile(r"until 20\d\d-.*: new disk"))
        expect(page.locator("header")).to_have_class("paused")
        assert "(new disk)" in primary.command("status").stdout
        looked_at(page, "maintenance")
        page.set_viewport_size(PHONE)
        looked_at(page, "maintenance-phone")
    finally:
        do(primary, "maintenance", "off", standby.name)
    cluster.wait_whole()
    times = page.locator("#events time").all_inner_texts()
    assert times == sorted(times, reverse=True)
