"""The manual's tables of applications and frameworks say what the tests run."""

from pathlib import Path

from tests.applications.cases import CASES, WORKS
from tests.applications.drivers.cases import DRIVERS
from tests.applications.whole.test_applications import APPLICATIONS

PAGE = Path(__file__).parents[2] / "docs/reference/tested-applications.md"


def table(first_column):
    (text,) = (block for block in PAGE.read_text().split("\n\n") if block.startswith(f"| {first_column} |"))
    header, _rule, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in text.splitlines())
    return header, rows


def test_the_page_lists_the_tested_cases_and_their_pins():
    header, rows = table("Framework")
    tested = {}
    for case in CASES:
        cells = tested.setdefault(case.program.framework, dict.fromkeys(WORKS, ""))
        cells[case.work] = case.advice
    assert header == ["Framework", "Requests", "Migrations and maintenance", "Workers", "Notes"]
    assert [row[:-1] for row in rows] == [[framework, *cells.values()] for framework, cells in tested.items()]


def test_the_page_lists_the_tested_applications():
    _header, rows = table("Application")
    listed = [row[0].split()[0].replace("-", "").lower() for row in rows]
    assert listed == [kind.__name__.lower() for kind in APPLICATIONS]


def test_the_page_lists_the_errors_of_the_tested_drivers():
    _header, rows = table("Driver")
    tested = {driver.title: ", ".join(f"`{error}`" for error in driver.errors) for driver in DRIVERS}
    assert [(title, errors) for title, errors, _notes in rows] == list(tested.items())
