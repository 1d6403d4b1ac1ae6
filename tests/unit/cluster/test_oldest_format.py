"""Below the oldest format, a cluster only raises its format, and no rule outside cluster/ tells such formats apart."""

import ast
from pathlib import Path

import pytest

import appliance
from appliance.cluster.state import OLDEST_FORMAT

SOURCE = Path(appliance.__file__).parent


def old_format_constants():
    """Return the names under which cluster/ keeps the numbers of formats, apart from those that are current."""
    names = {"since_format"}
    for file in SOURCE.rglob("*.py"):
        for node in ast.parse(file.read_text()).body:
            if isinstance(node, ast.Assign) and is_old_number(node.value):
                names |= {target.id for target in node.targets if isinstance(target, ast.Name)}
    return names - {"OLDEST_FORMAT"}


def is_old_number(node):
    return isinstance(node, ast.Constant) and type(node.value) is int and node.value <= OLDEST_FORMAT


def is_state_format(node):
    text = ast.unparse(node)
    return text.endswith(("state.format", "state_format", "after.format", "before.format", "['format']"))


def old_comparisons(text, constants):
    """`format < 6` and `format >= 6` tell an old format apart too; only `OLDEST_FORMAT` may be used for that."""
    for node in ast.walk(ast.parse(text)):
        sides = (node.left, *node.comparators) if isinstance(node, ast.Compare) else ()
        if any(map(is_state_format, sides)):
            names = {getattr(side, "attr", None) or getattr(side, "id", None) for side in sides}
            if names & constants or any(map(is_old_number, sides)):
                yield ast.unparse(node)


def test_only_the_replay_of_old_logs_compares_with_an_old_format():
    constants = old_format_constants()
    texts = {file: file.read_text() for file in SOURCE.rglob("*.py") if not file.is_relative_to(SOURCE / "cluster")}
    found = {file: list(old_comparisons(text, constants)) for file, text in texts.items() if "format" in text}
    assert {file: comparisons for file, comparisons in found.items() if comparisons} == {}


@pytest.mark.parametrize(
    ("text", "is_found"),
    [
        ("shown.state.format < 3", True),
        ("4 <= state.format", True),
        ("view['format'] > 1", True),
        ("state.format >= BindKey.since_format", True),
        ("state.format >= values.SINCE_FORMAT", True),
        ("state.format < 7", False),
        ("state.format < OLDEST_FORMAT", False),
        ("stored.format > 1", False),
    ],
)
def test_the_search_finds_each_spelling(text, is_found):
    assert bool(list(old_comparisons(text, {"since_format", "SINCE_FORMAT"}))) is is_found
