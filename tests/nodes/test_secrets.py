"""A token without scope admin can change the configuration without seeing or losing its secrets."""

import json

from tests.harness.operating import do

COMMAND = "STORAGE_KEY=FAKE1 true -u bob:FAKE2 %p"


def test_an_operator_keeps_the_secrets_that_are_hidden(cluster):
    primary = cluster.primary()
    secrets = {"archive_command": COMMAND, "app.encryption_key": "FAKE3"}
    assert primary.configure({"postgresql": {"parameters": secrets}}).status == 200
    token = json.loads(primary.command("tokens", "create", "ci", "--scope", "operate", "-o", "json").stdout)["token"]
    remote = ("--api", f"http://{primary.place.host}:{primary.place.http_port}", "--token", token)
    try:
        cluster.wait_until(lambda: primary.command(*remote, "logs").returncode == 0, 10, "the token is valid")
        do(primary, *remote, "config", "set", "postgresql.parameters.work_mem=5MB")
        assert primary.get("config")["document"]["postgresql"]["parameters"] == {**secrets, "work_mem": "5MB"}
        refused = primary.command(*remote, "config", "set", "postgresql.parameters.app.other='[HIDDEN]'", "--yes")
        assert (refused.returncode, "config.invalid" in refused.stderr) == (4, True), refused

        for words in ("config show", "config history", "events", "logs", "status"):
            shown = primary.command(*remote, *words.split(), "-o", "json")
            assert (shown.returncode, "FAKE" in shown.stdout) == (0, False), shown
        cluster.wait_until(
            lambda: any("app.encryption_key" in node.log_file.read_text() for node in cluster),
            20,
            "the event is logged",
        )
        assert [node.name for node in cluster if "FAKE" in node.log_file.read_text()] == []
    finally:
        primary.configure({"postgresql": {"parameters": None}})
        primary.command("tokens", "revoke", "ci", "--yes")
