"""Run the local tutorials as written against a real demo, and check what they promise and the output that they show."""

import re

import pytest

from appliance.cli.demo.machine import backup_obstacle
from tests.manual.blocks import CLIENT, PAGES
from tests.manual.tutorials import follow

pytestmark = pytest.mark.timeout(1200)
DEPENDS_ON_HOST = "appliance doctor\n"


def words(text):
    return set(re.findall(r"\b[A-Za-z_]{3,}\b", text))


def run(name):
    if reason := backup_obstacle():
        pytest.skip(reason)
    return checked_output(follow(PAGES[name])[1], has_client=CLIENT in PAGES[name].read_text())


def checked_output(samples, *, has_client=True):
    """Return the output by the last command of each block. Numbers and passing states differ from run to run."""
    for sample in samples:
        documented, printed = words(sample.documented), words(sample.printed)
        share = 0 if sample.script == DEPENDS_ON_HOST else 0.6
        assert len(documented & printed) > share * len(documented), f"run `python -m tests.manual.tutorials`: {sample}"
    output = {sample.script.splitlines()[-1]: sample.printed for sample in samples}
    if has_client:
        assert re.search(r"rows acknowledged +[1-9].*rows lost +0\n", output[CLIENT.strip()], re.DOTALL)
    return output


def test_tutorial_commands_change_the_primary_without_losing_commits():
    output = run("local-demo")
    assert re.search("Primary +n1 .*healthy · can lose 1 node", output["appliance status"], re.DOTALL)
    changes = re.findall(r" (failover|switchover) +(n\d) +(n\d) ", output["appliance history"])
    assert [kind for kind, old, new in changes if old != new] == ["switchover", "failover", "failover"]
    assert "west is the primary site" in output["appliance site switchover --to west --yes"]


def test_restore_tutorial_brings_a_dropped_table_back():
    output = run("restore")
    recovery = re.search(r"## Get it back.*?\n## ", PAGES["restore"].read_text(), re.DOTALL)[0]
    assert "".join(re.findall(r"```sh\n(.*?)```", recovery, re.DOTALL)).count("\n") == 3, "it promises three commands"
    assert " 1000\n(1 row)" in output["""psql "$(appliance dsn)" -c 'SELECT count(*) FROM orders'"""]


def test_lock_queue_tutorial_names_the_blocker_then_and_afterwards():
    output = run("lock-queue")
    for command in ("appliance activity", 'appliance activity --at "$(cat hang.time)" --member n1'):
        assert "for AccessExclusiveLock on public.orders, and blocks 5" in output[command]
