"""The parser of PostgreSQL's log, and its readers."""

import csv
import io
import json
from random import Random

import pytest

from appliance.postgres.log import follower
from appliance.postgres.log.entries import Entry, entries
from appliance.postgres.log.follower import LogReader, ServerLog

OURS = "%m [%p] %e %q%u@%d "
TIME = "2027-01-01 00:00:00.000 UTC"
NO_COLUMN = 'column "email" does not exist'
FORMS = ("stderr", "csvlog", "jsonlog")
ERROR = Entry(NO_COLUMN, "ERROR", "42703", pid=7, database="shop", role="app")


def written(entry, form):
    parts = dict(entry.parts)
    if form == "jsonlog":
        row = {"timestamp": TIME, "user": entry.role, "dbname": entry.database, "pid": entry.pid}
        row |= {"error_severity": entry.level, "state_code": entry.state, "message": entry.message}
        return json.dumps(row | {label.lower(): text for label, text in parts.items()}) + "\n"
    if form == "csvlog":
        row = [TIME, entry.role, entry.database, entry.pid, *[""] * 7, entry.level, entry.state, entry.message]
        row += [parts.get(label, "") for label in ("DETAIL", "HINT", "", "", "CONTEXT", "STATEMENT")]
        csv.writer(out := io.StringIO(), lineterminator="\r\n").writerow([*row, "", "", "", "client backend"])
        return out.getvalue().removesuffix("\r\n") + "\n"
    prefix = f"{TIME} [{entry.pid}] {entry.state} {entry.role}@{entry.database} "
    lines = ((entry.level, entry.message), *entry.parts)
    return "".join(f"{prefix}{label}:  " + text.replace("\n", "\n\t") + "\n" for label, text in lines)


def parsed(text, form, prefix=OURS):
    return [entry._replace(prefix="") for entry in entries(text, form, prefix, {"shop"})]


@pytest.mark.parametrize("seed", range(40))
@pytest.mark.parametrize("form", FORMS)
def test_every_format_gives_back_what_was_logged_whatever_it_quotes(form, seed):
    random = Random(seed)
    pieces = [*'x",\n\t\r\\é\u2028', "ERROR:  ", "DETAIL:  ", *(written(ERROR, each) for each in FORMS)]

    def text():
        return "a" + "".join(random.choices(pieces, k=random.randint(0, 6)))

    logged = [
        ERROR._replace(
            message=text(),
            level=random.choice(["LOG", "WARNING", "ERROR", "FATAL"]),
            pid=random.randint(1, 2),
            parts=tuple((label, text()) for label in ("DETAIL", "CONTEXT", "STATEMENT") if random.random() < 0.5),
        )
        for _ in range(20)
    ]
    log = "".join(written(entry, form) for entry in logged)
    assert parsed(log, form) == logged
    unknown = parsed(log, form, None)
    assert [each._replace(state="") for each in unknown] == [each._replace(state="") for each in logged]


@pytest.mark.parametrize("form", FORMS)
def test_a_long_statement_hides_no_later_entry(form):
    long = ERROR._replace(parts=(("STATEMENT", '"x",\n' * 100_000),))
    assert parsed(written(long, form) + written(ERROR, form), form) == [long, ERROR]


@pytest.mark.parametrize("seed", range(50))
@pytest.mark.parametrize("form", FORMS)
def test_damage_raises_nothing_and_hides_no_later_entry(form, seed):
    random = Random(seed)
    pieces = [*'",\n\t\r\0{}[]@ 7²', TIME + ",", "ERROR:  ", f"{TIME} [7] ", *(written(ERROR, each) for each in FORMS)]
    text = "".join(random.choices(pieces, k=300)) + "\n" + written(ERROR, form)
    assert parsed(text, form)[-1] == ERROR
    assert parsed(text, form, None)[-1].message == NO_COLUMN


@pytest.mark.parametrize("seed", range(200))
def test_any_prefix_is_parsed(seed):
    random = Random(seed)
    database = random.choice(["shop", "my shop", "a@b", "x,y=[z]", "läden"])
    values = {
        "m": TIME,
        "t": "2027-01-01 00:00:00 +03",
        "n": "1798761600.000",
        "p": "77",
        "c": "6b36ec80.4d",
        "l": "3",
        "d": database,
        "u": random.choice(["app", "me@corp"]),
        "a": random.choice(["", "my app"]),
        "e": "42703",
        "h": "[local]",
        "r": "::1(5)",
        "b": "client backend",
        "i": "SELECT",
        "v": "3/9",
        "x": "0",
        "Q": "-5",
        "P": "",
        "%": "%",
        "q": "",
        "Z": "",
    }
    escapes = random.sample(sorted(values), random.randint(0, 8))
    prefix = written = ""
    for escape in escapes:
        width = 0 if escape in "%qZ" else random.choice([0, 0, 12, -12])
        separator = random.choice([" ", "@", ",", "] [", " db="])
        prefix += f"%{width or ''}{escape}{separator}"
        written += values[escape].rjust(width).ljust(-width) + separator
    forged = f"{written}ERROR:  forged"
    text = f"{written}LOG:  statement: {forged}\n\t{forged}\n{written}ERROR:  {NO_COLUMN} at character 8\n"
    text += f"{written}STATEMENT:  SELECT\n\t{forged}\n"
    _, entry = entries(text, "stderr", prefix, {database, "postgres"})
    assert (entry.message, entry.part("STATEMENT")) == (f"{NO_COLUMN} at character 8", f"SELECT\n{forged}")
    assert entry.database == (database if "d" in escapes else "")


def test_an_entry_is_parsed_once_for_all_readers_and_only_when_it_is_complete(tmp_path, monkeypatch):
    file, texts = tmp_path / "postgres.log", []
    monkeypatch.setattr(follower, "entries", lambda text, *more: texts.append(text) or entries(text, *more))
    file.write_text(line := written(ERROR, "stderr"))
    log = ServerLog(tmp_path, file)
    readers = [LogReader(log, lambda entry: entry.is_error) for _ in range(2)]

    def news():
        return [[entry.message for batch in each.news(OURS) for entry in batch.entries] for each in readers]

    assert news() == [[], []]
    file.write_text(line + line[:-5])
    assert news() == [[], []]
    file.write_text(line * 2)
    assert (news(), texts) == ([[NO_COLUMN], [NO_COLUMN]], [line])
