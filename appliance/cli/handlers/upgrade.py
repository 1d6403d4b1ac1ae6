"""`appliance upgrade check`: run with the version to be deployed, against a cluster on an older or newer one."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import asdict

from appliance import __version__
from appliance.cli.client.api import Client, Document, cluster_problems
from appliance.cli.client.node_file import load
from appliance.cli.client.target import find_target
from appliance.cli.handlers.check_table import check_lines
from appliance.cli.handlers.upgrade_protections import protection_checks
from appliance.cli.term.exits import Code
from appliance.cli.term.output import Format, Table, emit
from appliance.cluster.oldest_format import UPGRADE_PATH
from appliance.cluster.state import FORMAT, OLDEST_FORMAT
from appliance.ha.model.checks import Check

_LAST_RELEASE = (0, 6)
_DORMANT = {"scheduled", "done", "failed", "cancelled"}
_INTERRUPTIBLE = {"backup", "drill", "expire", "backup_verify", "pin", "unpin", "find", "open", "verify"}
"""They change no member, and a schedule can start most of them in the middle of a rolling upgrade."""


def check(output: Format) -> int:
    target = find_target()
    configs = [load(file) for file in target.configs]  # this version must be able to parse them
    client = Client(target.endpoints)
    view, operations = client.view("/api/v1/cluster"), client.read("/api/v1/operations")["operations"]
    results = list(outdated_checks(view, client.read("/api/v1/routers")["routers"] if view.get("routers") else []))
    if not results:  # the other checks read fields that an earlier release lacks
        results = [*checks(view, operations, __version__, FORMAT), *protection_checks(client, view, configs)]
    found = [asdict(one) for one in results]
    ok = all(one["ok"] for one in found)
    table = Table(["CHECK", "MEMBER", "OK", "DETAIL"], [list(map(str, one.values())) for one in found])
    emit({"version": __version__, "ok": ok, "checks": found}, table, output, text=check_lines(found))
    return Code.DONE if ok else Code.REFUSED


def outdated_checks(view: Document, routers: Sequence[Document]) -> Iterator[Check]:
    """Yield the refusals of what is too old for a rolling upgrade."""
    for member in view["members"]:
        if _is_outdated(member["version"]):
            yield Check("upgrade.step", member["name"], False, f"runs {member['version']}; {UPGRADE_PATH}")
    for router in routers:
        if router["state"] != "lost" and _is_outdated(router["version"]):
            detail = f"router {router['name']} runs {router['version']}; upgrade it to 0.6.0 first"
            yield Check("upgrade.step", "", False, detail)
    used = view.get("format", 1)
    if used < OLDEST_FORMAT:
        detail = f"the cluster uses state format {used}, and a rolling upgrade needs {OLDEST_FORMAT}; {UPGRADE_PATH}"
        yield Check("upgrade.format", "", False, detail)


def checks(view: Document, operations: Sequence[Document], version: str, known_format: int) -> Iterator[Check]:
    used = view["format"]
    detail = f"the cluster uses state format {used}; {version} supports up to format {known_format}"
    yield Check("upgrade.format", "", used <= known_format, detail)
    is_healthy = view["verdict"] == "healthy" or bool(view.get("problems") and not cluster_problems(view))
    is_new = view.get("system_identifier") == ""
    yield Check("upgrade.spare", "", view["can_lose"] > 0 or is_healthy or is_new, view["summary"])
    running = [each for each in operations if each["phase"] not in _DORMANT]
    for each in running:
        ok = each["kind"] in _INTERRUPTIBLE
        advice = "a restart may interrupt it" if ok else f"see `appliance operations wait {each['id']}`"
        yield Check("upgrade.idle", "", ok, f"{each['kind']} {each['id']} is in progress; {advice}")
    if not running:
        yield Check("upgrade.idle", "", True, "no operation is in progress")
    for member in view["members"]:
        near = _compatible(member["version"], version)
        advice = "" if near else f"; {version} is compatible only with the last release and the next minor one"
        yield Check("upgrade.step", member["name"], near, f"runs {member['version'] or 'an unknown version'}{advice}")


def _compatible(running: str, deployed: str) -> bool:
    """Accept an upgrade, and a downgrade by one minor version.

    The last minor version before X.0 is unknown here, so any is accepted and the state format check decides.
    """
    old, new = _minor_version(running), _minor_version(deployed)
    return len(old) == 2 and (old <= new or old in {(new[0], new[1] + 1), (new[0] + 1, 0)})


def _is_outdated(version: str) -> bool:
    return () < _minor_version(version) < _LAST_RELEASE


def _minor_version(text: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", text)[:2]))
