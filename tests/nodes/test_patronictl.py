"""patronictl's commands and Patroni's `force`, against real PostgreSQL."""

import json
import signal

import httpx2

from tests.harness.findings import frozen
from tests.harness.operating import do

RECOVERY = "SELECT pg_is_in_recovery() AS standby, inet_server_port() AS port"


def test_query_runs_on_the_selected_member(cluster):
    primary, (one, other) = cluster.primary(), cluster.standbys()

    def query(*words):
        done = one.command("query", *words)
        assert done.returncode == 0, done
        return done.stdout

    assert query("-c", RECOVERY) == f"standby\tport\nf\t{primary.place.postgres_port}\n"
    assert (
        query("-m", other.name, "--delimiter", ",", "-c", RECOVERY) == f"standby,port\nt,{other.place.postgres_port}\n"
    )
    assert json.loads(query("-r", "replica", "--format", "json", "-c", RECOVERY))[0]["standby"] == "t"
    file = cluster.directory / "query.sql"
    file.write_text("SET work_mem = '5MB';\r\nSELECT E'100%\\n\\x1b[8m' AS text, NULL AS nothing", encoding="utf-8-sig")
    assert query("-f", str(file)) == "text\tnothing\n100%\\n\\x1b[8m\t\n"
    assert query("-c", "SET work_mem = '5MB'") == ""
    failed = one.command("query", "-c", "SELECT 1/0")
    assert (failed.returncode, failed.stdout, "division by zero (SQLSTATE 22012)" in failed.stderr) == (1, "", True)


def test_watching_repeats_until_interrupted(cluster):
    for words, mark in ((("list", "-t"), "MEMBER"), (("query", "-c", "SELECT 1 AS one"), "one")):
        with cluster.primary().begin(*words, "-w", "0.2") as process:
            marks = (line for line in process.stdout if line.startswith(mark))
            assert next(marks) == next(marks)
            process.send_signal(signal.SIGINT)
            assert process.wait(30) == 0


def test_roles_select_the_members(cluster):
    primary, standbys = cluster.primary(), {node.name for node in cluster.standbys()}

    def members(*words):
        return [step["member"] for step in json.loads(do(primary, *words, "-o", "json"))["steps"]]

    assert set(members("reload", "-r", "replica")) == standbys
    [restarted] = members("restart", "--any", "-r", "replica")
    assert restarted in standbys
    for role in ("primary", "replica"):
        do(primary, "restart", "-r", role, "--scheduled", "+1h")
    do(primary, "flush", "restart", "-r", "replica")
    assert [o["wish"]["role"] for o in json.loads(primary.command("schedule", "list", "-o", "json").stdout)] == [
        "primary"
    ]
    do(primary, "flush", "restart")
    cluster.wait_whole()
    assert json.loads(do(primary, "reinit", restarted, "--from-leader", "-o", "json"))["source"] == primary.name
    cluster.wait_whole()


def test_force_cancels_a_restart_that_hangs(cluster):
    primary, (member, _) = cluster.primary(), cluster.standbys()
    transport = httpx2.HTTPTransport(uds=str(member.directory / "run" / "api.sock"))
    with httpx2.Client(transport=transport, base_url="http://node", timeout=30) as http, frozen(member.postmaster):
        restart = primary.post("restarts", {"members": [member.name]}).body["id"]
        cluster.wait_until(lambda: member.get(f"operations/{restart}").get("id"), 10, "the member knows of the restart")
        assert http.post("/reinitialize", json={}).status_code == 503
        forced = http.post("/reinitialize", json={"force": True})
    assert (forced.status_code, forced.text) == (200, "reinitialize started")
    assert member.get(f"operations/{restart}", wait="1s")["phase"] == "cancelled"
    reinit = primary.get("operations", consistency="linearizable")["operations"][-1]
    assert reinit["kind"] == "reinit"
    assert primary.command("operations", "wait", reinit["id"]).returncode == 0
    cluster.wait_whole()
