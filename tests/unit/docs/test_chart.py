"""The chart beside Patroni shows the figures of the performance page."""

import re

from tests.manual.chart import LONGEST_BAR, PAGE, PICTURE, picture


def test_the_chart_is_current():
    assert PICTURE.read_text() == picture(PAGE.read_text()), "run `python -m tests.manual.chart`"


def test_all_panels_have_one_linear_scale():
    table = "| {} | pg-appliance | Patroni | Tools |\n| --- |\n| Crash | {} s | {} s | 99 s |\n\n"
    drawn = picture(table.format("Calm", 1, 2) + table.format("Storm", 4, 3))
    bars = re.findall(r'width="(\d+)".*>(\d) s<', drawn)
    assert bars == [(str(LONGEST_BAR * n // 4), str(n)) for n in (1, 2, 4, 3)]
