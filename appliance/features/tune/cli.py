"""Show the proposed settings, and apply them as an ordinary change of the configuration."""

import sys
from urllib.parse import urlencode

from appliance.cli.client.api import Document, connect
from appliance.cli.handlers import config_outcome
from appliance.cli.handlers.check_table import raise_if_refused
from appliance.cli.handlers.operation import ChangeRequest, request
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say

_WHAT = "config tune"


def _suggestions(tuning: Document) -> list[str]:
    """A member of 0.6.0 sends none."""
    return [
        f"not applied: `appliance config set postgresql.parameters.{each['name']}={each['tuned']}` {each['reason']}"
        for each in tuning.get("optional", ())
    ]


def tune(reason: str, options: RunOptions) -> None:
    client = connect()
    answer = client.get("/api/v1/config/tuning?consistency=linearizable")
    raise_if_refused(_WHAT, answer)
    tuning, version = answer.body, answer.body["version"]
    if tuning["problem"]:
        hint = "nothing was changed; start or remove those members, and try again"
        raise CommandError(Code.REFUSED, f"{_WHAT}: {tuning['problem']} (tune.unknown)", [hint])
    rows = [
        [s["name"], s["current"] or "-", s["tuned"], f"KEPT as set in {s['kept']}" if s["kept"] else s["reason"]]
        for s in tuning["settings"]
    ]
    table, result = Table(["SETTING", "NOW", "TUNED", "REASON"], rows), [f"nothing to change in version {version}"]
    if options.output is Format.TABLE and (options.dry_run or not options.quiet):
        say(sys.stdout, *table.lines())
    elif not (options.yes or options.dry_run):
        say(sys.stderr, *table.lines())
    path = f"/api/v1/config?{urlencode({'reason': reason or _WHAT})}"
    change = ChangeRequest(_WHAT, path, tuning["patch"], "Apply the tuned values?", f'"{version}"', "PATCH")
    if tuning["patch"] and options.dry_run:
        tried = change.send(client, dry_run=True)
        raise_if_refused(_WHAT, tried)
        tests = (check["detail"] for check in tried.body["checks"] if check["code"] == "config.parameters")
        result = [*dict.fromkeys(tests), tried.text("message")]
    elif tuning["patch"]:
        before = client.read("/api/v1/config")["document"]
        stored = request(client, change, options)
        assert stored is not None
        result = config_outcome.lines(client, version + 1, before, stored.body["document"])
    else:
        result += config_outcome.still_waiting(client)
    emit(tuning, table, options.output, text=[*result, *_suggestions(tuning)])
