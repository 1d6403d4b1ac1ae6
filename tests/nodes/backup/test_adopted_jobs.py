"""A job outlives a restart of its node process, and ends with the node's shutdown."""

import signal

import pytest

from tests.harness.backups import LIMIT_S, run
from tests.harness.findings import frozen
from tests.nodes.backup.rows import expect_everywhere, rows
from tests.nodes.backup.test_killed_restore import begin, phases

pytestmark = pytest.mark.timeout(400)


def jobs(node, directory):
    return [pid for pid, line in node.everything().items() if ".task " in line and line.strip().endswith(directory)]


def await_job(cluster, node, directory):
    cluster.wait_until(
        lambda: (node.directory / directory / "process.json").exists() and jobs(node, directory),
        LIMIT_S,
        "a job runs",
    )
    return jobs(node, directory)[0]


def restart_during(cluster, node, directory, kind):
    pid = await_job(cluster, node, directory)

    def reported():
        return f"{kind} running for" in str(node.view()["members"]) and node.view()["quorum"]

    with frozen(pid):
        for number in (signal.SIGTERM, signal.SIGKILL):
            node.end(number)
            node.start()
            cluster.wait_until(reported, LIMIT_S, "the new process reports the job")
            assert jobs(node, directory)[:1] == [pid]


def test_a_clone_is_adopted(backed_up):
    primary, member = backed_up.primary(), backed_up.standbys()[0]
    with primary.begin("reinit", member.name, "--yes") as command:
        restart_during(backed_up, member, "job", "clone")
        assert command.wait(LIMIT_S) == 0
    expect_everywhere(backed_up, rows(backed_up.wait_whole(LIMIT_S)))
    assert member.jobs() == [("clone", "done")]


def test_a_rewind_is_adopted(backed_up):
    old = backed_up.primary()
    old.lose_host_diverged()
    backed_up.wait_until(lambda: any(node.writable() for node in backed_up), LIMIT_S, "there is a new primary")
    old.start()
    restart_during(backed_up, old, "job", "rewind")
    backed_up.wait_whole(LIMIT_S)
    assert (old.jobs(), len(old.logged("action.done", action="Rewind"))) == ([("rewind", "done")], 1)


def test_a_backup_is_adopted(backed_up):
    primary = backed_up.primary()
    operation = primary.post("backups", {}).body["id"]
    pid = await_job(backed_up, primary, "backup/task")
    with frozen(pid):
        primary.end(signal.SIGTERM)
        primary.start()
        backed_up.wait_until(lambda: "backup running for" in str(primary.view()), LIMIT_S, "it reports the job")
    backed_up.wait_until(lambda: "done" in phases(primary, operation), LIMIT_S, "the backup is complete")
    assert f'"pid": {pid},' in (primary.directory / "backup/task/process.json").read_text()


def test_a_restore_is_adopted(backed_up):
    operation, member, restored, _ = begin(backed_up)
    restart_during(backed_up, member, "backup/task", "restore")
    backed_up.wait_until(lambda: "done" in phases(member, operation), LIMIT_S, "the restore is complete")
    backed_up.wait_whole(LIMIT_S)
    expect_everywhere(backed_up, restored)


def test_a_shutdown_leaves_no_job(backed_up):
    operation, member, _, _ = begin(backed_up)
    with frozen(await_job(backed_up, member, "backup/task")):
        assert member.end(signal.SIGINT) == 0
        backed_up.wait_until(lambda: not member.everything(), 30, "no process is left")
    run(backed_up.primary(), "operations", "cancel", operation, "--yes")
