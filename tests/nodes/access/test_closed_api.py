"""With `http.open: health`, a command on a member reads the other members with that member's certificate."""

import json

from tests.harness.cluster import Cluster
from tests.nodes.access.clients import https


def test_doctor_on_a_member_checks_every_host_without_a_token():
    with Cluster() as cluster:
        for node in cluster:
            node.config["http"] |= {"tls": True, "open": "health"}
        cluster.up()
        assert [https(node, path="/api/v1/checks") for node in cluster] == [401] * 3

        found = json.loads(cluster["n1"].command("doctor", "-o", "json").stdout)

        assert [each for each in found if each["code"] == "host.unasked"] == []
        assert {each["member"] for each in found if each["code"] == "host.ports"} == {"n1", "n2", "n3"}
