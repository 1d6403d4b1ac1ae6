"""`reinit` never replaces a sound directory with a damaged copy (R12)."""

import pytest

from tests.harness.cluster import Cluster
from tests.harness.findings import findings
from tests.harness.operating import do

pytestmark = pytest.mark.timeout(300)


def test_reinit_takes_an_intact_source_or_fails_and_starts_the_old_data():
    with Cluster() as cluster:
        primary = cluster.up().primary()
        member, other = (node for node in cluster if node is not primary)
        primary.order("CREATE TABLE public.t WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 2000)")
        ((name,),) = primary.order("SELECT pg_relation_filepath('public.t')")

        def damage(node, offset):
            node.order("CHECKPOINT")
            with (node.data_dir / name).open("r+b") as file:
                file.seek(offset)
                file.write(b"\xa5" * 512)

        damage(primary, 0)
        do(primary, "reinit", member.name)
        cluster.wait_whole()
        assert member.order("SELECT count(*) FROM public.t") == [(2000,)]

        damage(other, 4000)
        failed = primary.command("reinit", member.name, "--yes")
        assert failed.returncode == 1, failed
        assert f"no intact copy from {primary.name} or {other.name}" in failed.stderr
        assert name in failed.stderr
        damaged = lambda: {finding["member"] for finding in findings(primary, "data.damaged")}  # noqa: E731
        cluster.wait_until(lambda: damaged() == {primary.name, other.name}, 60, "both sources are reported")
        codes = lambda: {problem["code"] for problem in primary.view()["problems"]}  # noqa: E731
        cluster.wait_until(lambda: codes() == {"data.damaged"}, 60, "the member streams again")
        assert member.order("SELECT count(*) FROM public.t") == [(2000,)]
