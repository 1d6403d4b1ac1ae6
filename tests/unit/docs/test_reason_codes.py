"""Every code that a refusal, check or finding can carry is explained in docs/reference."""

import ast
import re
from pathlib import Path

ROOT = Path(__file__).parents[3]
PAGES = ("findings.md", "refusals.md", "internal-codes.md")
SAYS = {"Alert", "Check", "Finding", "HostCheck", "OperatorAnswer", "_finding", "_problem", "problem"}
CODE = re.compile(r"([a-z]+\.[a-z_]+)(: |$)")
FILES = re.compile(r"\.(py|yml|json|crt|key)$")
SETTINGS = {"config.py", "policy.py"}
"""In these files, the word before ": " is a setting."""


def codes(path):
    """What is given to one of SAYS; and in the replicated state every refusal, which begins with its code."""
    tree = ast.parse(path.read_text())
    calls = [node for node in ast.walk(tree) if isinstance(node, ast.Call) and named(node.func) in SAYS]
    arguments = [argument for call in calls for argument in (*call.args, *(k.value for k in call.keywords))]
    said = [part for argument in arguments for part in ast.walk(argument)]
    if path.is_relative_to(ROOT / "appliance/cluster") and path.name not in SETTINGS:
        said += [node for node in ast.walk(tree) if isinstance(node, ast.Constant) and ": " in str(node.value)]
    texts = [node.value for node in said if isinstance(node, ast.Constant) and isinstance(node.value, str)]
    return {match[1] for match in map(CODE.match, texts) if match and not FILES.search(match[1])}


def named(function):
    return getattr(function, "id", getattr(function, "attr", ""))


def test_every_code_is_explained():
    found = set().union(*(codes(path) for path in (ROOT / "appliance").rglob("*.py")))
    text = "".join((ROOT / "docs/reference" / page).read_text() for page in PAGES)
    explained = set(re.findall(r"`([a-z]+\.[a-z_]+)`", text))
    assert len(found) > 100
    assert found - explained == set()


def test_every_test_that_stands_for_a_scenario_of_patroni_is_there():
    cited = re.findall(r"`(\S+\.py)::(\w+)`", (ROOT / "tests/patroni-scenarios.md").read_text())
    assert len(cited) > 30
    assert [name for file, name in cited if f"def {name}" not in (ROOT / "tests" / file).read_text()] == []
