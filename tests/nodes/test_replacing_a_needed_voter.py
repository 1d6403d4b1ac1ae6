"""A join that would revoke a needed voter is refused, and writes go on."""

import time

import pytest
import yaml

from tests.harness.cluster import HEAL_LIMIT_S, TTL_S, Cluster
from tests.harness.newcomer import newcomer

pytestmark = [pytest.mark.slow, pytest.mark.timeout(500)]
ROWS = 20


def new_host_for(cluster, member):
    """Return a host that will take over the member's name and address. It is never started."""
    host = newcomer(cluster, "spare")
    host.config |= {"name": member.name, "members": member.config["members"], "raft": member.config["raft"]}
    host.config_file.write_text(yaml.safe_dump(host.config))
    return host


def rows_written(primary):
    """Write for longer than a lease lasts without a quorum, and return the number of rows."""
    primary.sql("CREATE TABLE IF NOT EXISTS written (number int); TRUNCATE written")
    for number in range(ROWS):
        primary.sql(f"INSERT INTO written VALUES ({number})")
        time.sleep(1.5 * TTL_S / ROWS)
    return primary.sql("SELECT count(*) FROM written")[0][0]


def prepare_replacement(cluster):
    """With one standby lost, join a new host under the name of the other. Return the join, for repeating it."""
    primary = cluster.up().primary()
    cluster.entrust(primary)
    cluster["n3"].lose_host()
    cluster.wait_until(lambda: primary.view()["raft"]["leader"] in {"n1", "n2"}, HEAL_LIMIT_S, "two voters remain")
    added = primary.command("members", "add", "n2")
    assert added.returncode == 0, added.stderr
    host, token = new_host_for(cluster, cluster["n2"]), added.stdout.split()[3]
    return lambda: host.command("join", "--token", token)


def test_a_join_does_not_revoke_a_voter_that_the_quorum_needs():
    with Cluster() as cluster:
        join, primary = prepare_replacement(cluster), cluster["n1"]
        refused = join()
        assert (refused.returncode, "start n3 first" in refused.stderr) == (4, True), refused.stderr
        assert rows_written(primary) == ROWS
        assert primary.view()["quorum"]

        cluster["n3"].start()
        cluster.wait_whole()
        joined = join()
        assert joined.returncode == 0, joined.stderr
        cluster.wait_until(
            lambda: any("revoked key" in line["reason"] for line in primary.logged("peer.refused")),
            HEAL_LIMIT_S,
            "the replaced host is refused",
        )
        assert rows_written(primary) == ROWS
