"""List the names that users' programs may rely on (docs/reference/compatibility.md), one on each line.

`python -m tests.compatibility.stable_names` records them for the version in this tree. Do that once, at its release.
"""

import ast
import dataclasses
import enum
import inspect
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import yaml
from typer.main import get_command

import appliance
import raft
from appliance.api.app import create
from appliance.api.http.dispatcher import Dispatcher
from appliance.api.patroni import operations
from appliance.cli.app import app
from appliance.cli.commands import patronictl
from appliance.cli.term.exits import Code
from appliance.cluster.config import KNOWN_KEYS
from appliance.config.errors import known_keys
from appliance.config.model import NodeConfig

ROOT = Path(appliance.__file__).parents[1]
RECORDS = Path(__file__).parent / "names"
_CODE = r"[a-z]+\.[a-z_]+"


def commands(command=None, path="appliance") -> Iterator[str]:
    command = command or get_command(app)
    yield f"command {path}"
    arguments = [each for each in command.params if each.param_type_name == "argument"]
    yield from (f"argument {path} #{number}" for number, _ in enumerate(arguments, 1))
    for option in (each for each in command.params if each not in arguments):
        yield from (f"option {path} {flag}" for flag in (*option.opts, *option.secondary_opts))
        choices = option.type_descriptor.choices if option.type_descriptor.is_choice else ()
        yield from (f"option {path} {option.opts[0]}={getattr(choice, 'value', choice)}" for choice in choices)
    for name, below in getattr(command, "commands", {}).items():
        yield from commands(below, f"{path} {name}")


def command_line() -> Iterator[str]:
    yield from commands()
    yield from (f"option appliance {name} {flag}" for name, flags in patronictl._OPTIONS.items() for flag in flags)
    yield from (f"exit-code {code.value} {code.name}" for code in Code)


def http_api() -> Iterator[str]:
    schema = create(Dispatcher(None)).openapi()
    for path, methods in schema["paths"].items():
        for method, route in methods.items():
            name = f"route {method.upper()} {path}"
            yield name
            yield from (f"{name} {parameter['in']}:{parameter['name']}" for parameter in route.get("parameters", ()))
    for name, model in schema["components"]["schemas"].items():
        yield from (f"field {name}.{field}" for field in model.get("properties", ()))
        yield from (f"value {name}={value}" for value in model.get("enum", ()))
    yield from (f"route {method} /{name}" for method, name in operations.ROUTES)


def literals() -> Iterator[str]:
    """Yield the names that are string literals in the source: metrics, environment variables, and the reason codes and
    events that the manual lists."""
    nodes = (node for file in (ROOT / "appliance").rglob("*.py") for node in ast.walk(ast.parse(file.read_text())))
    texts = {node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str)}
    manual_text = "\n".join(file.read_text() for file in (ROOT / "docs").rglob("*.md"))
    documented = set(re.findall(rf"`({_CODE})`", manual_text))
    codes = {match[1] for text in texts if (match := re.match(rf"({_CODE})(: |$)", text))}
    files = {code for code in codes if re.search(r"\.(py|yml|json|toml|crt|key|conf|log|pid|sock|signal)$", code)}
    yield from (f"code {code}" for code in (codes & documented) - files)
    metrics = (*(ROOT / "appliance").rglob("*metrics.py"), *(ROOT / "appliance/features").rglob("status.py"))
    source = "\n".join(file.read_text() for file in metrics)
    yield from (f"metric {name}" for name in re.findall(r'"((?:appliance|patroni)_[a-z0-9_]*[a-z0-9])"', source))
    variables = (text for text in texts if re.fullmatch("APPLIANCE_[A-Z_]+", text))
    yield from (f"environment {name}" for name in variables if name != "APPLIANCE_JOB")  # marks child processes


def configuration() -> Iterator[str]:
    yield from (f"node.yml {key}" for key in known_keys(NodeConfig))
    yield from (f"configuration {key}" for key in KNOWN_KEYS)


def playbooks() -> Iterator[str]:
    ansible = ROOT / "ansible"
    yield from (f"playbook {file.name}" for file in ansible.glob("playbooks/*.yml"))
    yield from (f"role {role.name}" for role in ansible.glob("roles/*"))
    specs = yaml.safe_load((ansible / "roles/appliance/meta/argument_specs.yml").read_text())
    yield from (f"variable {name}" for name in specs["argument_specs"]["main"]["options"])


def raft_library() -> Iterator[str]:
    for name in raft.__all__:
        yield from _python(f"raft.{name}", getattr(raft, name))


def _python(name: str, value: object) -> Iterator[str]:
    yield f"python {name}"
    if inspect.isfunction(value):
        yield from (f"python {name}({each})" for each in inspect.signature(value).parameters if each != "self")
    elif isinstance(value, enum.EnumType):
        yield from (f"python {name}.{member.name}" for member in value)
    elif inspect.isclass(value):
        is_data = dataclasses.is_dataclass(value)
        yield from (f"python {name}.{field.name}" for field in (dataclasses.fields(value) if is_data else ()))
        for key, member in vars(value).items():
            written = key == "__init__" and not is_data and getattr(member, "__name__", "") == key
            if written or not key.startswith("_"):
                yield from _python(f"{name}.{key}", member)


@cache
def _beyond_the_command_line() -> set[str]:
    return {name for kind in (http_api, literals, configuration, playbooks, raft_library) for name in kind()}


def current() -> set[str]:
    return {*command_line(), *_beyond_the_command_line()}


def recorded(version: str) -> set[str]:
    return set((RECORDS / f"{version}.txt").read_text().splitlines())


if __name__ == "__main__":
    RECORDS.mkdir(exist_ok=True)
    with (RECORDS / f"{appliance.__version__}.txt").open("x") as record:
        record.writelines(f"{name}\n" for name in sorted(current()))
