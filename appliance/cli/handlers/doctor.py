"""`appliance doctor`: report current problems and latent faults of the cluster and of each host."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from appliance.cli.client.api import Client, application_headline, connect
from appliance.cli.handlers.status import drift_words
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, painted
from appliance.cli.term.progress import waiting
from appliance.cluster.json_values import to_json
from appliance.node.routing.pgbouncer_version import parse_version
from appliance.words import counted

Found = Mapping[str, Any]
_SIGNS = {
    "ok": ("✓", "good"),
    "accepted": ("·", "dim"),
    "advice": ("·", "dim"),
    "degraded": ("!", "warn"),
    "critical": ("✗", "bad"),
}
_ORDER = {"degraded": 1, "advice": 2, "accepted": 3, "ok": 4}
_NO_PROBLEM = frozenset({"ok", "accepted", "advice"})


def doctor(output: Format, *, everything: bool = False) -> int:
    """Print all findings. Return exit code 10 if the worst is degraded, or exit code 11 if it is critical."""
    client = connect()
    view = client.cluster()
    with waiting("checking every host"):
        found = [*cluster_findings(view), *_hosts(client, view), *_routers(client, view), *_tuning(client)]
    found = with_acceptances(_without_repeats(found, view), view)
    found.sort(key=lambda each: _ORDER.get(each["severity"], 0))
    rows = [[f["member"] or "-", f["code"], f["severity"], f["detail"], f["remedy"]] for f in found]
    text = finding_lines(found, everything=everything)
    if headline := application_headline(view):
        text.insert(0, f"Status: {headline}")
    emit(found, Table(["MEMBER", "CODE", "SEVERITY", "FOUND", "REMEDY"], rows), output, text=text)
    worst = {f["severity"] for f in found}
    if worst & {"critical", "stale"}:
        return Code.CRITICAL
    return Code.DEGRADED if "degraded" in worst else Code.DONE


def _without_repeats(found: list[Found], view: Found) -> list[Found]:
    """Keep a missing protection once: both the status and the hosts' checks report it."""
    in_status = list(reported_findings(view))
    reported = {(each["member"], each["code"]) for each in in_status}
    return [
        each
        for each in found
        if each in in_status or reported.isdisjoint({(each["member"], each["code"]), ("", each["code"])})
    ]


def with_acceptances(found: Sequence[Found], view: Found) -> list[Found]:
    """Mark the findings that the operator has accepted, and report each acceptance that has no effect.

    A current problem of the cluster cannot be accepted, and neither can a host whose checks are unknown.
    """
    reasons = view.get("accepted_findings", {})  # a node of 0.6.0 sends none
    refused = {"host.unasked", *(problem["code"] for problem in view["problems"])}
    unused = set(reasons)
    result: list[Found] = []
    for finding in found:
        keys = [key for key in (f"{finding['code']}@{finding['member']}", finding["code"]) if key in reasons]
        is_acceptable = finding["code"] not in refused
        if is_acceptable:
            unused -= set(keys)
        if keys and is_acceptable and finding["severity"] != "ok":
            result.append({**finding, "severity": "accepted", "remedy": f"accepted: {reasons[keys[0]]}"})
        else:
            result.append(finding)
    for key in sorted(unused):
        why = "a current problem cannot be accepted" if key.partition("@")[0] in refused else "it matches no finding"
        remedy = f"remove it with `appliance config set {shlex.quote(f'accepted_findings.{key}=null')}`"
        result.append(_finding("", "config.accepted_findings", "advice", f"{key} is accepted, but {why}", remedy))
    return result


def reported_findings(view: Found) -> Iterator[Found]:
    for problem in (*view["problems"], *view["notices"]):
        detail, remedy = problem["message"], problem["hint"]
        yield _finding(problem["member"], problem["code"], problem["severity"], detail, remedy)


def cluster_findings(view: Found) -> Iterator[Found]:
    yield from reported_findings(view)
    yield from _production_advice(view)
    versions = {member["version"] for member in view["members"] if member["version"]}
    if len(versions) > 1:
        detail = f"the members run different versions: {', '.join(sorted(versions))}"
        remedy = "finish the upgrade: install the newest version on every host"
        yield _finding("", "version.mixed", "degraded", detail, remedy)
    releases = sorted({member["server_version"] for member in view["members"] if member["server_version"]})
    if releases:
        detail = f"PostgreSQL {', '.join(f'{number // 10000}.{number % 10000}' for number in releases)}"
        remedy = "install the newest minor release on every host, then run `appliance restart --all --rolling`"
        yield _finding("", "version.postgresql", "ok" if len(releases) == 1 else "advice", detail, remedy)
    for member in view["members"]:
        for drift in member["drift"]:
            remedy = (
                "set it for all members with `appliance config set KEY=VALUE` and remove it from the file;"
                " a local change does not carry over to a new primary"
            )
            yield _finding(member["name"], "config.drift", "advice", drift_words(drift), remedy)


def _production_advice(view: Found) -> Iterator[Found]:
    voters = sum(member["role"] == "voter" for member in view["raft"]["members"].values())
    if 0 < voters < 3:
        detail = f"with {counted(voters, 'Raft voter')}, the loss of one stops the cluster"
        remedy = "add data nodes or a witness with `appliance members add NAME`, until there are three voters"
        yield _finding("", "cluster.few_voters", "advice", detail, remedy)
    sync, data_nodes = view["sync"], sum(member["kind"] == "data" for member in view["members"])
    if sync and 0 < sync["k"] < (wanted := (data_nodes - 1) // 2):
        detail = (
            f"commits wait for {counted(sync['k'], 'standby')}, too few to lose {wanted} of {data_nodes} data nodes"
        )
        yield _finding("", "sync.low_count", "advice", detail, f"set synchronous_node_count to {wanted}")


def _hosts(client: Client, view: Found) -> Iterator[Found]:
    """Fetch each node's own host checks. An unreachable node becomes a finding."""
    for member in view["members"]:
        name = member["name"]
        try:
            host = _host_checks(client, member, is_own=name == view["node"])
        except CommandError as error:
            yield unasked(name, error, "pass --api URL and --token; the node's http.open setting requires a token")
            continue
        yield from host_findings(member["name"], host["checks"])


def _host_checks(client: Client, member: Found, *, is_own: bool) -> Found:
    """Ask the member's own API, which also shows that it is reachable. If it wants a token, ask through this node."""
    if is_own:
        return client.read("/api/v1/checks")
    try:
        return Client([client.endpoints[0].other_member(member["api_url"])]).read("/api/v1/checks")
    except CommandError as error:
        if error.code is not Code.NOT_ALLOWED:
            raise
    return client.read(f"/api/v1/members/{member['name']}/checks")


def _routers(client: Client, view: Found) -> Iterator[Found]:
    """Routers are not trusted, so findings about them are advice, unless one role can act as another."""
    if not (view.get("routers") or {}).get("connected"):
        return
    from appliance.node.routing.pgbouncer_checks import role_check, router_checks  # slow to import

    try:
        listed = client.read("/api/v1/routers")
    except CommandError as error:
        detail = f"the routers' PgBouncers could not be checked: {error}"
        yield _finding("", "host.pgbouncer_advisories", "advice", detail, "run `appliance router list`")
        return
    roles = {token["id"]: len(token["roles"]) for token in listed["tokens"]}
    for router in (each for each in listed["routers"] if each["state"] != "lost"):
        exposure = role_check(
            parse_version(f"PgBouncer {router['pgbouncer']}"),
            roles.get(router["token"], 0),
            is_pooled=not router.get("not_pooled"),
            is_patched=router.get("pgbouncer_patched", False),
        )
        yield from host_findings(f"router {router['name']}", [to_json(exposure)])
        for check in router_checks(router["pgbouncer"], router.get("pgbouncer_update", "")):
            severity = "ok" if check.ok else "advice"
            yield _finding(f"router {router['name']}", check.code, severity, check.detail, check.remedy)


def _tuning(client: Client) -> Iterator[Found]:
    try:
        tuning = client.read("/api/v1/config/tuning")
    except CommandError as error:
        tuning = {"problem": str(error), "advice": ()}
    if tuning["problem"]:
        detail = f"the settings were not compared with the hosts: {tuning['problem']}"
        yield _finding("", "tune.unknown", "advice", detail, "check again when every member is up and upgraded")
    for each in tuning["advice"]:
        yield _finding(each["member"], each["code"], "advice", each["detail"], each["remedy"])


def unasked(member: str, error: CommandError, if_denied: str) -> Found:
    remedy = if_denied if error.code is Code.NOT_ALLOWED else "check the network connection to this host"
    return _finding(member, "host.unasked", "degraded", f"could not be checked: {error}", remedy)


def host_findings(member: str, checks: Sequence[Found]) -> Iterator[Found]:
    for check in checks:
        severity = "ok" if check["ok"] else "advice" if check["advice"] else "degraded"
        yield _finding(member, check["code"], severity, check["detail"], check["remedy"])


def is_problem(finding: Found) -> bool:
    return finding["severity"] not in _NO_PROBLEM


def described(finding: Found) -> str:
    prefix = f"{finding['member']}: " if finding["member"] else ""
    return prefix + str(finding["detail"]).removeprefix(prefix)


def _finding(member: str, code: str, severity: str, detail: str, remedy: str) -> Found:
    return {"member": member, "code": code, "severity": severity, "detail": detail, "remedy": remedy}


def finding_lines(found: Sequence[Found], *, everything: bool = False) -> list[str]:
    """List problems, then advice, and count the rest. Findings with one code and remedy form one entry."""
    entries: dict[tuple[str, str, str], dict[str, list[str]]] = {}
    for finding in sorted(found, key=lambda each: _ORDER.get(each["severity"], 0)):
        details = entries.setdefault((finding["severity"], finding["code"], finding["remedy"]), {})
        details.setdefault(finding["detail"].removeprefix(f"{finding['member']}: "), []).append(finding["member"])
    lines = []
    for (severity, code, remedy), details in entries.items():
        if severity == "ok" and not everything:
            continue
        sign = painted(*_SIGNS.get(severity, _SIGNS["critical"]))
        for number, (detail, members) in enumerate(details.items()):
            names = ", ".join(filter(None, dict.fromkeys(members)))
            lines.append(f"{' ' if number else sign} {described({'member': names, 'detail': detail})}")
        if severity != "ok" and remedy:
            lines.append(f"    {remedy} [{code}]")
    advice = sum(severity == "advice" for severity, _, _ in entries)
    accepted = sum(severity == "accepted" for severity, _, _ in entries)
    passed = sum(finding["severity"] == "ok" for finding in found)
    totals = [counted(sum(len(each) for key, each in entries.items() if key[0] not in _NO_PROBLEM), "problem")]
    totals += [counted(advice, "suggestion")] if advice else []
    totals += [f"{accepted} accepted"] if accepted else []
    totals += [f"{counted(passed, 'check')} passed{'' if everything else ' (--all lists them)'}"] if passed else []
    return [*lines, ", ".join(totals)]
