"""A table fits the terminal without a cut or split word, and stays whole in a pipe."""

import random
import sys
from itertools import chain

import pytest

from appliance.cli.term.columns import arranged
from appliance.cli.term.output import Table

HEADER = ["MEMBER", "HOST", "ROLE", "STATE", "TL", "LAG", "AGE", "RAFT", "DOING"]
ROWS = [
    ["database-1", "database-1.example.com:5432", "primary", "running", "4", "-", "0.1 s", "leader", "-"],
    ["database-2", "database-2.example.com:5432", "standby", "streaming", "4", "0 B", "0.2 s", "voter", "-"],
]


@pytest.fixture
def terminal(monkeypatch):
    def of(columns):
        monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
        monkeypatch.setenv("COLUMNS", str(columns))

    return of


def test_a_narrow_terminal_loses_the_least_important_columns_and_says_so(terminal):
    terminal(50)
    header, *rows, first, second = Table(HEADER, ROWS).lines()
    assert header.split()[:3] == ["MEMBER", "ROLE", "STATE"]
    assert "LAG" in header
    assert [row.split()[0] for row in rows] == ["database-1", "database-2"]
    assert f"{first} {second}" == "Not shown: HOST, TL, DOING. Add `| cat` to see all."


def test_a_pipe_a_wide_terminal_and_a_whole_table_keep_every_column(terminal, monkeypatch):
    monkeypatch.setenv("COLUMNS", "30")
    piped = Table(HEADER, ROWS).lines()
    assert (piped[0].split(), len(piped)) == (HEADER, 3)
    terminal(30)
    assert Table(HEADER, ROWS, whole=True).lines() == piped
    terminal(max(map(len, piped)))
    assert Table(HEADER, ROWS).lines() == piped
    assert Table(HEADER, ROWS).lines(indent=2) != piped


def test_a_found_drop_keeps_all_that_the_next_command_needs():
    header = ["TIME", "XID", "ACTION", "DATABASE", "TABLE", "ROWS", "TARGET BEFORE IT"]
    row = ["2027-01-05 07:48:04.378177+00", "765", "drop", "shop", "public.orders", "-", "--to-lsn 0/F04B1B0"]
    row[-1] += " --timeline 2"
    ((first, below),) = arranged(header, [row], 80).rows
    assert (first.split()[3:6], below.strip()) == (row[2:5], row[-1])


@pytest.mark.parametrize("width", [60, 80])
def test_an_audit_record_keeps_who_did_what_with_which_outcome(width):
    header = ["WHEN", "MEMBER", "BY", "ACTION", "OUTCOME", "DETAILS"]
    row = ["2027-01-05T07:52:42.457Z", "n1", "alice", "PUT /api/v1/members/n2/maintenance", "accepted", "for=1h"]
    (lines,) = arranged(header, [row], width).rows
    assert " ".join(lines).split() == " ".join(row).split()
    assert max(map(len, lines)) <= width


@pytest.mark.parametrize("seed", range(100))
def test_every_word_of_a_column_that_stays_is_intact(seed):
    rng = random.Random(seed)
    header = ["ID", *rng.sample([*HEADER[:-1], "BY", "OTHER", "REASON"], rng.randint(0, 9)), "DETAIL"]

    def cell(row, title):
        count = rng.randint(1, 30) if title in {"DETAIL", "REASON"} else 1
        return " ".join(f"{title[:2]}-{row}.{n}{'x' * rng.randint(0, 8)}" for n in range(count))

    rows = [[cell(row, title) for title in header] for row in range(rng.randint(1, 4))]
    width = rng.randint(45, 160)
    layout = arranged(header, rows, width)
    dropped = " ".join(layout.note).partition(".")[0].removeprefix("Not shown: ").split(", ")
    kept = [title for title in header if title not in dropped]

    assert max(map(len, [layout.header, *chain(*layout.rows), *layout.note])) <= width
    assert {"ID", "DETAIL"} <= set(kept)
    for row, lines in zip(rows, layout.rows, strict=True):
        expected = " ".join(text for title, text in zip(header, row, strict=True) if title in kept)
        assert sorted(" ".join(lines).split()) == sorted(expected.split())
    assert kept[: len(layout.header.split())] == layout.header.split()


def test_a_sentence_moves_below_its_row_before_an_important_column_is_dropped():
    header = ["WHEN", "MEMBER", "BY", "ACTION", "OUTCOME", "DETAILS"]
    change = "postgresql.parameters.work_mem: 4MB -> 64MB"
    row = ["2027-01-05T06:24:54.822Z", "n1", "alice", "PATCH /api/v1/config", "accepted", change]
    layout = arranged(header, [row], 80)
    assert (layout.header.split(), layout.rows[0][1], layout.note) == (header[:-1], f"    {change}", [])
