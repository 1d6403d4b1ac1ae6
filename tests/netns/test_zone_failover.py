"""`prefer_local` with `zone_failover`: commits stay in one zone, and its loss is accepted automatically."""

import json
import time
from pathlib import Path

import pytest

from appliance.cluster.lsn import parse_lsn
from tests.harness.cluster import TTL_S
from tests.harness.zones import WITNESS, rows_in, stretched

AFTER_S = TTL_S + 2


@pytest.mark.timeout(420)
def test_the_lost_rows_are_kept_until_an_operator_drops_them():
    accepted = {"after": f"{AFTER_S:g}s", "maximum_loss": "16MB"}
    with stretched(synchronous_cross_site="prefer_local", zone_failover=accepted) as cluster:
        witness, old = cluster[WITNESS], cluster["n1"]
        cluster.lead(witness)
        cluster.wait_until(lambda: _upstreams(witness) == {"n2": "n1", "n3": "n1", "n4": "n3"}, 30, "n3 relays")
        assert witness.view()["sync"]["members"] == ["n2"]
        assert cluster.outcomes() == {"east": "lossy", "west": "lossless", "third": "lossless"}
        programs = Path(f"/proc/{old.postmaster}/exe").resolve().parent
        with cluster.ledger() as ledger:
            cluster.wait_until(lambda: cluster["n4"].sql("SELECT 1 FROM ledger"), 10, "the west zone has the table")
            cluster.cut("east", "west")
            ledger.wait_for_writes(10, more=50)
            lost_s = time.monotonic()
            cluster.lose("east")
            first = ledger.wait_for_writes(AFTER_S + 30, cluster.zone("west"))
            assert first.acked_s - lost_s > AFTER_S - 1
            audit = ledger.audit(cluster[first.node])
        audit.expect_one_at_a_time()
        assert len(audit.lost) >= 40
        assert witness.get("history")["history"][-1]["lost"]["requester"] == "zone_failover"
        assert [(kept["member"], kept["path"]) for kept in witness.view()["lost"]] == [("n1", None), ("n2", None)]

        cluster.network.heal()
        for node in cluster.zone("east"):
            node.start()
        cluster.wait_until(lambda: _codes(witness) == {"zone.lost_kept"}, 120, "only the kept WAL is reported")
        assert cluster.outcomes()["west"] == "manual"
        assert witness.command("reinit", "n1", "--yes", limit_s=120).returncode == 0  # another copy leaves it alone
        shown = json.loads(witness.command("lost", "show", "-o", "json").stdout)
        assert [kept["path"] for kept in shown] == [f"{node.data_dir}.lost" for node in cluster.zone("east")]
        assert all(parse_lsn(kept["from_lsn"]) < parse_lsn(kept["to_lsn"]) for kept in shown)
        assert {row.id for row in audit.lost} <= rows_in(Path(shown[0]["path"]), programs)

        assert witness.command("lost", "drop", "--yes").returncode == 0
        cluster.wait_whole()
        cluster.wait_until(lambda: not list(cluster.directory.glob("n?/data.lost*")), 30, "the directories are gone")
        assert cluster.outcomes()["west"] == "lossy"
        assert witness.command("lost", "drop", "--yes").returncode == 4


@pytest.mark.timeout(300)
def test_a_cut_between_the_primarys_zone_and_the_witness_loses_nothing():
    with stretched(synchronous_cross_site="prefer_local", zone_failover={"after": f"{TTL_S:g}s"}) as cluster:
        cluster.lead(cluster[WITNESS])
        with cluster.ledger() as ledger:
            cluster.cut("east", "third")
            cluster.wait_until(lambda: cluster["n3"].view()["epoch"] > 1, 60, "a primary is elected again")
            ledger.wait_for_writes(30)
            audit = ledger.audit(cluster.bring_back())
        audit.expect_no_loss()
        assert not any(entry["lost"] for entry in cluster["n3"].get("history")["history"])


def _upstreams(node):
    return {member["name"]: member["upstream"] for member in node.view()["members"] if member["upstream"]}


def _codes(node):
    return {problem["code"] for problem in node.view()["problems"]}
