"""`appliance upgrade check`: run with the version to be deployed, against a cluster on an older or newer one."""

import re
from collections.abc import Iterator
from dataclasses import asdict

from appliance import __version__
from appliance.cli.client.api import Client, Document
from appliance.cli.client.node_file import load
from appliance.cli.client.target import find_target
from appliance.cli.handlers.check_table import check_lines
from appliance.cli.term.exits import Code
from appliance.cli.term.output import Format, Table, emit
from appliance.cluster.state import FORMAT
from appliance.ha.model.checks import Check


def check(output: Format) -> int:
    target = find_target()
    for file in target.configs:
        load(file)  # this version must be able to parse it
    found = [asdict(one) for one in checks(Client(target.endpoints).cluster(), __version__, FORMAT)]
    ok = all(one["ok"] for one in found)
    table = Table(["CHECK", "MEMBER", "OK", "DETAIL"], [list(map(str, one.values())) for one in found])
    emit({"version": __version__, "ok": ok, "checks": found}, table, output, text=check_lines(found))
    return Code.DONE if ok else Code.REFUSED


def checks(view: Document, version: str, known_format: int) -> Iterator[Check]:
    used = view.get("format", 1)
    detail = f"the cluster uses state format {used}; {version} supports up to format {known_format}"
    yield Check("upgrade.format", "", used <= known_format, detail)
    yield Check("upgrade.spare", "", view["can_lose"] > 0 or view["verdict"] == "healthy", view["summary"])
    busy = view["operation"]
    detail = f"{busy['kind']} {busy['id']} is in progress" if busy else "no operation is in progress"
    yield Check("upgrade.idle", "", not busy, detail)
    for member in view["members"]:
        near = _compatible(member["version"], version)
        advice = "" if near else f"; {version} is compatible only with earlier versions and the next minor one"
        yield Check("upgrade.step", member["name"], near, f"runs {member['version'] or 'an unknown version'}{advice}")


def _compatible(running: str, deployed: str) -> bool:
    """Accept an upgrade from any version, and a downgrade by one minor version.

    The last minor version before X.0 is unknown here, so any is accepted and the state format check decides.
    """
    old, new = (tuple(map(int, re.findall(r"\d+", text)[:2])) for text in (running, deployed))
    return len(old) == 2 and (old <= new or old in {(new[0], new[1] + 1), (new[0] + 1, 0)})
