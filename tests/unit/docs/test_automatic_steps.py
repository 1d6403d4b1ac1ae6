"""Hold the manual's list of automatic steps to the code.

A failure here means that automatic_steps.toml lacks something new. Its first lines say where that belongs.
"""

import re
import tomllib
from pathlib import Path

import pytest

from tests.unit.docs.inventory import DESTRUCTIVE, KINDS, ROOT

PAGE = ROOT / "docs" / "destructive-operations.md"
TABLE = re.compile(r"^\| Step \| Trusts \| Safeguard \|\n.*\n((?:\|.*\n)+)", re.MULTILINE)

DATA = tomllib.loads(Path(__file__).with_name("automatic_steps.toml").read_text(encoding="utf-8"))
ENTRIES = [entry for entries in DATA.values() for entry in entries]


@pytest.mark.parametrize("kind", KINDS)
def test_all_code_that_can_act_is_accounted_for(kind):
    listed = {name for entry in ENTRIES for name in entry.get(kind, ())}
    found = KINDS[kind]()

    assert sorted(found - listed) == [], "new: add each to a step, or declare it requested or harmless"
    assert sorted(listed - found) == [], "no longer in the code"


def test_the_page_has_one_row_for_each_step():
    rows = [row for table in TABLE.findall(PAGE.read_text(encoding="utf-8")) for row in table.splitlines()]

    assert sorted(row.split("|")[1].strip() for row in rows) == sorted(step["name"] for step in DATA["step"])


def test_code_without_a_row_has_a_reason():
    assert all(entry["reason"] for kind in DATA.keys() - {"step"} for entry in DATA[kind])


@pytest.mark.parametrize(
    ("line", "is_found"),
    [
        ("path.unlink(missing_ok=True)", True),
        ("shutil.rmtree(place)", True),
        ("os.kill(pid, signal.SIGTERM)", True),
        ('ask("SELECT pg_terminate_backend($1)")', True),
        ('ask(f"DROP ROLE {name}")', True),
        ("replace(notes, way=way)", False),
        ("# DROP DATABASE waits for other sessions", False),
    ],
)
def test_destructive_calls_are_recognized(line, is_found):
    assert bool(DESTRUCTIVE.search(line)) is is_found
