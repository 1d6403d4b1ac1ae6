"""The cause of a failed pg_upgrade is taken from its files."""

from appliance.features.upgrade.jobs.pg_upgrade import _cause


def test_the_running_old_server_is_not_a_cause(tmp_path):
    (logs := tmp_path / "pg_upgrade_output.d/1/log").mkdir(parents=True)
    (logs.parent / "tables_using_aclitem.txt").write_text("In database: app\n  public.t.acl\n")
    (logs / "pg_upgrade_server.log").write_text('FATAL:  lock file "postmaster.pid" already exists\n')
    assert _cause([], tmp_path) == "In database: app public.t.acl"
