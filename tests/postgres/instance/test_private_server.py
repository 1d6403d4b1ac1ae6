"""A private server does only what its list allows, whatever the files of its data directory say."""

import pytest

from appliance.postgres.client.database import Database
from appliance.postgres.config.private_server import PrivateServer
from appliance.postgres.util.errors import PostgresError

pytestmark = pytest.mark.slow
COMMANDS = ("archive_command", "archive_cleanup_command", "recovery_end_command", "ssl_passphrase_command")


def plant(data_dir, file, marks):
    """Let each command leave a mark, and point the server's files at the marks too."""
    values = {name: f"touch {marks}/{name}" for name in COMMANDS}
    values |= {"archive_mode": "always", "external_pid_file": f"{marks}/pid", "listen_addresses": "127.0.0.1"}
    values |= {"logging_collector": "on", "log_directory": marks, "primary_conninfo": f"host={marks}"}
    with (data_dir / file).open("a") as settings:
        settings.writelines(f"{name} = '{value}'\n" for name, value in values.items())
    with (data_dir / "postgresql.conf").open("a") as main:
        main.write("include_if_exists 'included.conf'\n")


@pytest.mark.parametrize("file", ["postgresql.conf", "postgresql.auto.conf", "included.conf"])
def test_commands_files_and_hosts_of_the_directory_are_ignored(copies, tmp_path, file):
    one = copies("pg1")
    (marks := tmp_path / "marks").mkdir()
    plant(one.data_dir, file, marks)
    (one.data_dir / "recovery.signal").touch()
    settings = {"restore_command": "false"}
    server = PrivateServer(one.binaries, one.data_dir, tmp_path / "log", tmp_path, 1, ("postgres",), settings)
    with server.running():
        database = Database(str(tmp_path), 1, one.binaries.major)
        assert database.column("SELECT name FROM pg_settings WHERE strpos(setting, $1) > 0", str(marks)) == []
        assert database.column("SHOW listen_addresses") == [""]
        with pytest.raises(PostgresError, match=r"pg_hba\.conf"):
            Database("", 0, 0, login=f"{database.dsn} user=appliance_rewind").ask("SELECT")
        assert list(marks.iterdir()) == []
    assert list(marks.iterdir()) == []


@pytest.mark.parametrize("file", ["postgresql.conf", "postgresql.auto.conf", "included.conf"])
def test_a_restored_cluster_leaves_the_archive_of_its_backup_alone(copies, member, server, tmp_path, file):
    backup = copies("backup")
    (marks := tmp_path / "marks").mkdir()
    plant(backup.data_dir, file, marks)
    new = member("new", of=server)
    job = new.initialise(restore=("/bin/cp", "-a", f"{backup.data_dir}/."), settings=new.settings)
    assert job.ok, job
    assert list(marks.iterdir()) == []
    new.start()
    names = "'archive_command', 'archive_cleanup_command', 'recovery_end_command'"
    assert new.sql(f"SELECT name FROM pg_settings WHERE name IN ({names}) AND setting ~ 'touch'") == []
