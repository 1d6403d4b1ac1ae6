"""Reading PostgreSQL's log: times, levels, rotation, limits and damage."""

import json
from random import Random

import pytest

from appliance.cluster.json_values import to_json
from appliance.node.diagnostics.postgres_log import ENTRIES_SENT, read_log
from appliance.status.local_server import AskServerLog

NOON = 1_767_268_800.0
"""2026-01-01 12:00:00 UTC"""
ERROR = (
    "2026-01-01 12:00:01.000 UTC [7] app@shop ERROR:  division by zero\n"
    "2026-01-01 12:00:01.000 UTC [7] app@shop STATEMENT:  SELECT 1 / 0,\n\t'ERROR:  no entry'\n"
)


@pytest.fixture
def read(tmp_path):
    def call(text, level="info", after_s=NOON):
        (tmp_path / "postgres.log").write_bytes(text if isinstance(text, bytes) else text.encode())
        return read_log("n1", tmp_path, tmp_path / "postgres.log", AskServerLog(after_s, level))

    return call


def messages(found):
    return [line.fields["message"] for line in found.lines]


def test_an_error_keeps_its_statement_and_older_entries_are_left_out(read):
    found = read(f"2026-01-01 11:59:59.000 UTC [1] ERROR:  old\n{ERROR}cp: no such file\n")
    assert messages(found) == ["division by zero\nSTATEMENT:  SELECT 1 / 0,\n'ERROR:  no entry'", "cp: no such file"]
    assert (found.lines[0].at, found.notes) == ("2026-01-01T12:00:01.000Z", ())


def test_the_nodes_own_checks_at_a_stop_are_no_errors(read):
    text = "".join(
        f"2026-01-01 12:00:01.000 UTC [7] {who} FATAL:  the database system is shutting down\n"
        for who in ("postgres@postgres", "app@shop")
    )
    assert [line.fields["origin"] for line in read(text, "error").lines] == ["[7] app@shop"]


@pytest.mark.parametrize("time", ["2026-01-01 13:00:01 CET", "2026-01-01 09:00:01.000 -03", "1767268801.000"])
def test_times_are_converted_to_utc(read, tmp_path, time):
    (tmp_path / "postgresql.conf").write_text("log_timezone = 'Europe/Berlin'\n")
    assert read(f"{time} FEHLER:  x\n", "error").lines[0].at == "2026-01-01T12:00:01.000Z"


def test_a_log_without_times_says_so(read):
    found = read("ERROR:  x\n")
    assert (messages(found), "log_line_prefix" in found.notes[0]) == (["x"], True)


def test_the_rotated_files_of_the_collector_are_read(read, tmp_path):
    (tmp_path / "log").mkdir()
    (tmp_path / "current_logfiles").write_text("stderr log/postgresql-2026-01-02_000000.log\n")
    for name in ("postgresql-2026-01-01_000000.log", "postgresql-2026-01-02_000000.log", "other.log"):
        (tmp_path / "log" / name).write_text(f"2026-01-01 12:00:01.000 UTC [7] LOG:  {name[:3]}\n")
    assert messages(read("")) == ["pos", "pos"]


def test_an_error_is_found_behind_a_flood_and_the_answer_is_bounded(read):
    text = ERROR + f"2026-01-01 12:00:02.000 UTC [7] LOG:  {'é' * 300}\n" * 3 * ENTRIES_SENT
    assert (len(read(text, "error").lines), read(text, "error").notes) == (1, ())
    found = read(text)
    assert (len(json.dumps(to_json(found))) < 1 << 20, "only the newest" in found.notes[0]) == (True, True)


@pytest.mark.parametrize("seed", range(30))
@pytest.mark.parametrize("form", ["stderr", "csvlog", "jsonlog"])
def test_damage_does_not_hide_a_later_entry(read, tmp_path, form, seed):
    at = "2026-01-01 12:00:01.000 UTC"
    entry = {
        "stderr": f"{at} [7] ERROR:  intact\n",
        "csvlog": f'{at},"app","shop",7,,,,,,,,ERROR,22012,"intact",,,,,,"SELECT\n1",,,\n',
        "jsonlog": json.dumps({"timestamp": at, "error_severity": "ERROR", "message": "intact"}) + "\n",
    }[form].encode()
    rng = Random(seed)
    damaged = bytes(rng.randrange(256) if rng.random() < 0.05 else byte for byte in entry * 20)
    (tmp_path / "current_logfiles").write_text(f"{form} current\n")
    (tmp_path / "current").write_bytes(damaged + b"\n" + entry.replace(b"intact", b"latest"))
    assert any(message.startswith("latest") for message in messages(read("", "error")))
