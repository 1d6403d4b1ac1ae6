"""What any node tells of all: their logs, and answers that are not older than the question."""

import pytest


@pytest.mark.gate("R2", "config")
def test_logs_of_all_members_and_a_fresh_answer_from_any_node(cluster):
    primary = cluster.primary()
    for node in cluster:
        lines = node.command("logs", "-o", "tsv", "--since", "1h").stdout.splitlines()[1:]
        assert {line.split("\t")[1] for line in lines} == {other.name for other in cluster}
    version = primary.get("config")["version"]
    assert primary.command("config", "set", "postgresql.parameters.work_mem=5MB", "--yes").returncode == 0
    for node in cluster:
        assert node.get("config", consistency="linearizable")["version"] == version + 1
    assert primary.command("config", "set", "postgresql.parameters.work_mem=null", "--yes").returncode == 0


@pytest.mark.gate
def test_psql_and_a_check_for_monitoring(cluster, monkeypatch):
    node = cluster.standbys()[0]
    asked = node.command("psql", "--role", "rw", "--", "-XAtc", "SELECT pg_is_in_recovery()")
    assert (asked.returncode, asked.stdout) == (0, "f\n"), asked
    for words in (("--", "-qd", "postgres"), ("--superuser", "--role", "any", "--", "--csv", "--dbname=app")):
        asked = node.command("psql", *words, "-XAtc", "SELECT current_database()")
        assert (asked.returncode, asked.stdout.strip()) == (0, words[-1].removeprefix("--dbname=")), asked
    with monkeypatch.context() as patch:
        patch.setattr(node, "environment", {**node.environment, "PGHOSTADDR": "no address"})
        for words in ((), ("--superuser", "--role", "any")):
            asked = node.command("psql", *words, "-XAtc", "\\echo `echo $PGHOSTADDR`")
            assert (asked.returncode, asked.stdout) == (0, "no address\n"), asked
    found = node.command("check")
    assert (found.returncode, found.stdout.startswith("APPLIANCE OK")) == (0, True), found
