"""Two sites of one host each and an arbiter, built by the playbooks."""

import pytest

from tests.lab.host import wait_until

pytestmark = pytest.mark.long


def select(lab, cluster, node, peer, **variables):
    lab.nodes, lab.groups = {node: {}}, {"peer_site": {peer: {}}, "arbiter": {"n3": {}}}
    failover = {"site_failover": {"after": "18s"}}
    lab.variables = {
        "appliance_cluster": cluster,
        "appliance_firewall": True,
        "appliance_config": failover,
        **variables,
    }


def test_the_playbooks_link_two_sites_and_an_arbiter_and_keep_their_roles(own_lab):
    lab, east, west = own_lab, own_lab.hosts["n1"], own_lab.hosts["n2"]
    select(lab, "east", "n1", "n2")
    lab.play("site")
    select(lab, "west", "n2", "n1", appliance_standby_of="east")
    lab.play("site")
    lab.play("arbiter")
    wait_until(lambda: east.view()["site"]["failover"]["state"] == "ready", 60, "automatic failover is ready")
    assert (
        lab.hosts["n3"].run("ps -o user:20= -p $(systemctl show -P MainPID appliance-arbiter)") == "appliance-arbiter"
    )
    east.run("appliance site switchover --to west --yes")
    select(lab, "east", "n1", "n2")
    wait_until(lambda: east.view()["verdict"] == "healthy", 60, "east follows")
    lab.play("site")
    assert [(host.view()["site"]["role"], host.view()["site"]["term"]) for host in (east, west)] == [
        ("standby", 2),
        ("primary", 2),
    ]
