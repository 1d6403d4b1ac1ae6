"""The manual's table of frameworks says what test_frameworks.py runs."""

from pathlib import Path

from tests.applications.cases import CASES, WORKS

PAGE = Path(__file__).parents[2] / "docs/how-to/connect-applications.md"


def test_the_page_begins_with_the_ports_of_the_tested_cases():
    _title, _first_sentence, table, *_ = PAGE.read_text().split("\n\n")
    header, _rule, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in table.splitlines())
    tested = {}
    for case in CASES:
        cells = tested.setdefault(case.program.framework, dict.fromkeys(WORKS, ""))
        cells[case.work] = case.advice
    assert header == ["Framework", "Requests", "Migrations and maintenance", "Workers", "Notes"]
    assert [row[:-1] for row in rows] == [[framework, *cells.values()] for framework, cells in tested.items()]
