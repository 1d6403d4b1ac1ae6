"""`demo load --dsn` while the primary's host loses its power, which sends no reset to the client."""

import json
import signal
import subprocess

from tests.harness.cluster import Cluster
from tests.harness.network import CLIENT, Network

_TABLES = "SELECT tablename FROM pg_tables WHERE tablename ^@ 'appliance_drill_'"


def test_the_load_finds_the_new_primary_after_a_power_cut():
    def await_rows(node):
        ((table,),) = cluster.wait_until(lambda: node.sql(_TABLES), 60, "the table exists")
        count = f"SELECT count(*) FROM {table}"
        before = node.sql(count)
        cluster.wait_until(lambda: node.sql(count) > before, 60, f"the load writes to {node.name}")

    network = Network(name="drill")
    with Cluster(network=network) as cluster:
        old = cluster.up().wait_whole()
        hosts = ",".join(f"{node.place.host}:{node.place.postgres_port}" for node in (old, *cluster.standbys()))
        argv = ["nsenter", f"--net=/run/netns/{network.namespace(CLIENT)}", *old.installation.command]
        argv += ["demo", "load", "--dsn", f"postgresql://app@{hosts}/app", "-o", "json"]
        environment = {**old.installation.environment, "PGPASSWORD": old.password()}
        with subprocess.Popen(argv, cwd="/", env=environment, stdout=subprocess.PIPE) as load:
            try:
                await_rows(old)
                network.unplug(old.name)
                old.lose_host()
                await_rows(new := cluster.primary())
                load.send_signal(signal.SIGTERM)
                result = json.loads(load.communicate(timeout=90)[0])
            finally:
                load.kill()
        assert (load.returncode, result["lost"], len(result["timelines"])) == (0, 0, 2)
        assert result["errors"] > 0
        assert not [each for each in result["error_messages"] if each.startswith("no answer")], "TCP notices it first"
        assert new.sql(_TABLES) == []
