"""Draw docs/pictures/patroni.svg from the performance page: `python -m tests.manual.chart`.

Every table whose columns begin with pg-appliance, Patroni and Tools becomes a panel. Its cells are seconds.
"""

import re
from html import escape
from pathlib import Path

PAGE = Path(__file__).parents[2] / "docs/reference/performance.md"
PICTURE = PAGE.parents[1] / "pictures/patroni.svg"
COLORS = {"pg-appliance": "#1f5fa8", "Patroni": "#e69f00"}
WIDTH, LEFT, LONGEST_BAR = 780, 300, 420
_TABLE = re.compile(r"^\| (.+) \| pg-appliance \| Patroni \| Tools \|\n.+\n((?:\|.+\n)+)", re.MULTILINE)


def _seconds(cell: str) -> float:
    return float(cell.removesuffix(" s"))


def _bar(x: int, y: int, width: int, color: str, label: str) -> str:
    bar = f'<rect x="{x}" y="{y}" width="{width}" height="12" fill="{color}"/>'
    return f'{bar}<text x="{x + width + 5}" y="{y + 10}" font-size="11">{label}</text>'


def picture(page: str) -> str:
    panels = {title: [row[2:].split(" | ")[:3] for row in rows.splitlines()] for title, rows in _TABLE.findall(page)}
    scale = LONGEST_BAR / max(_seconds(cell) for rows in panels.values() for row in rows for cell in row[1:])
    parts = [_bar(LEFT + 110 * n, 12, 12, color, name) for n, (name, color) in enumerate(COLORS.items())]
    y = 24
    for title, rows in panels.items():
        parts.append(f'<text x="12" y="{y + 16}" font-weight="bold">{escape(title)} (shorter is better)</text>')
        y += 28
        for event, *cells in rows:
            parts.append(f'<text x="{LEFT - 10}" y="{y + 17}" text-anchor="end">{escape(event)}</text>')
            for n, (cell, color) in enumerate(zip(cells, COLORS.values(), strict=True)):
                parts.append(_bar(LEFT, y + 13 * n, round(_seconds(cell) * scale), color, cell))
            y += 33
    size = f'width="{WIDTH}" height="{y}"'
    root = f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {y}" style="font: 13px sans-serif">'
    return "\n".join((root, f'<rect {size} fill="white"/>', *parts, "</svg>\n"))


if __name__ == "__main__":
    PICTURE.write_text(picture(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
