"""Hosts come and go."""

import pytest

from tests.lab.clients import pooled, writing

pytestmark = pytest.mark.long


def voters(lab):
    return {member["name"] for member in lab.healthy().view()["members"] if member["raft"]["role"] == "voter"}


def test_a_fourth_node_is_added_and_removed_as_the_primary(lab):
    fourth = lab.hosts["n4"]
    fourth.boot()
    with writing(lab, pooled(lab)):
        lab.nodes["n4"] = {}
        lab.play("add_node")
        assert voters(lab) == {"n1", "n2", "n3", "n4"}
        lab.play("switchover", "-e", "appliance_to=n4")
        assert "one of n1, n2, n3, n4" in lab.play("remove_node", fails=True).said
        lab.play("remove_node", "-e", "appliance_remove=n4")
        del lab.nodes["n4"]
    assert voters(lab) == {"n1", "n2", "n3"}
    assert not fourth.run("pgrep -u postgres", check=False)
    fourth.cut_power()


@pytest.mark.parametrize("removed", [False, True], ids=["in its place", "after its removal"])
def test_a_dead_host_is_replaced(lab, removed):
    dead = lab.hosts["n1"]
    lab.healthy().run("appliance config set postgresql.parameters.work_mem=64MB --yes")
    inventory = ("-e", '{"appliance_config": {"postgresql": {"parameters": {"work_mem": "8MB"}}}}')
    with writing(lab, pooled(lab)[1:], may_fail=True):
        dead.cut_power()
        if removed:
            lab.play("remove_node", "-e", "appliance_remove=n1")
            assert "n1" not in lab.hosts["n2"].view()["raft"]["members"]
        dead.replace_disks()
        dead.boot()
        lab.play("add_node", *inventory)
        lab.play("switchover", "-e", "appliance_to=n1")
    assert "64MB" in dead.run("appliance config show")
    assert "in the inventory" in lab.play("config", *inventory, fails=True).said
    assert (lab.healthy(), voters(lab)) == (dead, {"n1", "n2", "n3"})
