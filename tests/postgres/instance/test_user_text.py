"""What users write reaches PostgreSQL and its tools as it was meant, and stays within its own line."""

import random
import stat
from dataclasses import replace

import pytest

from appliance.cluster.config import read_policy
from appliance.cluster.spelling import pg_boolean, pg_integer
from appliance.config.model import NodeConfig
from appliance.postgres.config.auto_conf import clean_auto_conf, foreign_auto_conf
from appliance.postgres.config.pending_restart import awaits_restart
from appliance.postgres.config.settings import HBA_FILE, IDENT_FILE, write_settings
from appliance.postgres.jobs.specs import InitdbOptions
from appliance.postgres.util.errors import SettingsError
from tests.postgres.instance.conftest import ended

PIECES = [*"ab 0'\"\\#=%$\t\n\r\f\x1b\x85\u2028ü😀", "\\n", "''", "\nfsync = off", "include 'x'"]
MINIMAL = {"name": "pg1", "cluster": "shop", "members": {"pg1": "127.0.0.1:7400"}}


def texts(seed, count):
    rng = random.Random(seed)
    return ["".join(rng.choices(PIECES, k=rng.randrange(1, 8))) for _ in range(count)]


def reloaded(member, marker, **changes):
    parameters = {**member.settings.parameters, **changes.pop("parameters", {}), "app.marker": marker}
    member.settings = replace(member.settings, parameters=parameters, **changes)
    member.reload()
    member.until(lambda _: member.value("SELECT current_setting('app.marker', true)") == marker)


def test_any_value_is_read_back_from_the_generated_files(primary):
    for seed in range(3):
        command, *values = texts(seed, 100)
        given = {f"app.p{number}": value for number, value in enumerate(values)}
        reloaded(primary, str(seed), parameters=given, restore_command=command, primary_conninfo=command)

        expected = {**given, "restore_command": command, "primary_conninfo": command, "fsync": "on"}
        assert {name: primary.value("SELECT current_setting($1)", name) for name in expected} == expected


def test_any_name_or_line_is_refused_or_adds_exactly_one_line(primary, tmp_path):
    (tmp_path / "postgresql.conf").touch()

    def lines(file, **changes):
        write_settings(tmp_path, replace(primary.settings, **changes))
        return (tmp_path / file).read_bytes().replace(b"\r", b"\n").count(b"\n")

    for file, change in (
        ("appliance.conf", lambda text: {"parameters": {f"app.{text}": "1"}}),
        (HBA_FILE, lambda text: {"hba": (text,)}),
        (IDENT_FILE, lambda text: {"ident": (text,)}),
    ):
        expected, outcomes = lines(file, **change("plain")), set()
        for text in ["a", "a\0", *texts(7, 60)]:
            try:
                outcomes.add(lines(file, **change(text)))
            except SettingsError:
                outcomes.add("refused")
        assert outcomes == {expected, "refused"}


def test_reverting_alter_system_disables_whole_lines(primary):
    for value in (text for text in texts(11, 40) if "\n" not in text):
        primary.sql(primary.value("SELECT format('ALTER SYSTEM SET archive_command = %L', $1::text)", value))

        assert foreign_auto_conf(primary.data_dir, {"archive_command"}) == {"archive_command": value}
        clean_auto_conf(primary.data_dir, {"archive_command"})
        assert (
            primary.sql("SELECT name FROM pg_file_settings WHERE error IS NOT NULL OR name = 'archive_command'") == []
        )


def test_numbers_and_booleans_are_read_as_postgresql_reads_them(primary):
    for text in ("100", "0100", "0x64", "1e2", "99.6", " 100 ", "+100"):
        assert str(pg_integer(text)) == primary.value("SELECT set_config('geqo_threshold', $1, true)", text)
    for text in ("t", "TRUE", "y", "On", "1", "f", "of", "N", "0"):
        assert pg_boolean(text) is (primary.value("SELECT set_config('geqo', $1, true)", text) == "on")


def test_another_spelling_of_the_running_value_needs_no_restart(member, template):
    spelled = {"wal_level": "hot_standby", "max_connections": "0x64", "track_commit_timestamp": "T", "hot_standby": "y"}
    one = member("pg1", like=template, parameters=spelled)
    one.start()

    assert awaits_restart(one.seen().fixed, one.settings, one.data_dir) == {}
    other = replace(one.settings, parameters={**spelled, "wal_level": "logical", "max_connections": "0100"})
    assert awaits_restart(one.seen().fixed, other, one.data_dir).keys() == {"wal_level", "max_connections"}


@pytest.mark.parametrize(("flags", "mode"), [(["allow-group-access"], 0o640), ([], 0o600)])
def test_initdb_options_apply_and_the_nodes_files_follow_group_access(member, flags, mode):
    given = [*flags, "data-checksums", {"lc-collate": "C"}, {"text-search-config": "german"}]
    options = InitdbOptions(arguments=NodeConfig.read(MINIMAL | {"initdb": given}).initdb.arguments)
    one = member("pg1")
    assert (job := one.initialise(options=options)).ok, job
    one.start()

    assert one.sql("SELECT datcollate, datctype FROM pg_database WHERE datname = 'postgres'") == [["C", "C.UTF-8"]]
    assert one.value("SHOW default_text_search_config") == "pg_catalog.german"
    ours = [path for path in one.data_dir.iterdir() if path.is_file() and "appliance" in path.name]
    assert {stat.S_IMODE(path.stat().st_mode) for path in (*ours, one.data_dir / "postgresql.conf")} == {mode}
    assert stat.S_IMODE(one.passfile.stat().st_mode) == 0o600


def test_basebackup_options_reach_the_source(primary, member):
    options = ["verbose", {"max-rate": "100M"}, {"checkpoint": "spread"}, {"label": "it's ours"}]
    arguments = read_policy({"postgresql": {"basebackup": options}}).basebackup
    reloaded(primary, "logs", parameters={"log_replication_commands": "on"})
    primary.sql("CHECKPOINT")  # so that the spread one has nothing to write
    standby = member("pg2")

    assert (job := ended(standby.job(replace(standby.clone_of(primary), arguments=arguments)))).ok, job
    (command,) = (line for line in primary.log().splitlines() if "command: BASE_BACKUP" in line)
    assert ("MAX_RATE 102400" in command, "it''s ours" in command, "fast" in command.lower()) == (True, True, False)
