"""Whatever PostgreSQL refuses in its files is found and commented out, and nothing else."""

import os
from dataclasses import replace

import pytest

from appliance.cluster.config import Policy
from appliance.node.instance.configuration import Configuration
from appliance.postgres.config import repair
from appliance.postgres.config.repair import DISABLED, disable, refused_line
from appliance.postgres.config.settings import write_settings

GOOD = "work_mem = '7MB'"


@pytest.fixture
def stopped(member, template):
    one = member("pg1", like=template)
    write_settings(one.data_dir, one.settings)
    return one


@pytest.mark.parametrize("file", ["postgresql.conf", "postgresql.auto.conf", "extra.conf"])
def test_each_kind_of_refused_line_is_disabled(stopped, file):
    bad = [
        "max_conections = 300",
        "temp_buffers = 8 MB'",
        "Geqo = perhaps",
        "deadlock_timeout = '1 fortnight'",
        "max_files_per_process = 1",
        "a.b.c = 1",
        *(["include 'missing.conf'"] if file != "extra.conf" else []),
    ]
    main = stopped.data_dir / "postgresql.conf"
    main.write_text(f"include_if_exists 'extra.conf'\n{main.read_text()}")
    with (stopped.data_dir / file).open("a") as text:
        text.write("\n".join((*bad, GOOD, "")))

    assert Configuration(stopped.binaries, stopped.data_dir, stopped.root).repair({})
    lines = (stopped.data_dir / file).read_text().splitlines()
    assert [line.removeprefix(DISABLED) for line in lines if line.startswith(DISABLED)] == bad
    assert GOOD in lines
    assert refused_line(stopped.binaries, stopped.data_dir) is None


@pytest.mark.parametrize("bad", [{"app.settings.x": "1"}, {"max_standby_streaming_delay": "soon"}])
def test_a_parameter_of_the_cluster_that_cannot_be_loaded_is_left_out_and_reported(stopped, bad):
    parameters = {**bad, "work_mem": "7MB"}
    write_settings(stopped.data_dir, replace(stopped.settings, parameters=parameters, primary_conninfo="host=/none"))
    configuration = Configuration(stopped.binaries, stopped.data_dir, stopped.root)

    assert configuration.repair(parameters)
    assert configuration.usable(Policy(), parameters) == {"work_mem": "7MB"}
    assert [alert.code for alert in configuration.alerts(Policy(), parameters)] == ["config.ignored"]


def test_a_file_is_not_repaired_while_it_is_being_written(stopped):
    file, configuration = (
        stopped.data_dir / "postgresql.conf",
        Configuration(stopped.binaries, stopped.data_dir, stopped.root),
    )
    with file.open("ab", buffering=0) as writer:
        writer.write(b"work_mem = '7")
        assert not configuration.repair({})
        writer.write(b"MB'\nmisspelled = 1\n")
        os.utime(file, (0, 0))
        assert configuration.repair({}), "a writer that has stalled does not hold the repair up"
    assert file.read_text().endswith(f"{GOOD}\n{DISABLED}misspelled = 1\n")


def test_a_line_that_was_corrected_after_the_check_stays(stopped):
    file = stopped.data_dir / "postgresql.auto.conf"
    file.write_text("wrok_mem = '7MB'\n")
    line = refused_line(stopped.binaries, stopped.data_dir)
    file.write_text(f"{GOOD}\n")

    assert not disable(line)
    assert file.read_text() == f"{GOOD}\n"


@pytest.mark.parametrize("script", ["exec sleep 60", "kill -SEGV $$", None], ids=["slow", "damaged", "absent"])
def test_no_line_is_disabled_without_an_answer_from_postgresql(stopped, tmp_path, monkeypatch, script):
    monkeypatch.setattr(repair, "_LIMIT_S", 0.2)
    if script is not None:
        (tmp_path / "postgres").write_text(f"#!/bin/sh\nulimit -c 0\n{script}\n")
        (tmp_path / "postgres").chmod(0o755)
    file = stopped.data_dir / "postgresql.auto.conf"
    file.write_text("wrok_mem = '7MB'\n")

    assert not Configuration(replace(stopped.binaries, directory=tmp_path), stopped.data_dir, stopped.root).repair({})
    assert file.read_text() == "wrok_mem = '7MB'\n"
