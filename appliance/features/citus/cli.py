"""Carry out the `appliance citus` commands."""

import sys
import time
from collections.abc import Callable
from contextlib import suppress

from appliance.cli.client.api import Client, Document, connect, expect_features
from appliance.cli.client.deadline import Deadline
from appliance.cli.handlers.operation import ChangeRequest, request
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, emit, say
from appliance.cli.term.progress import waiting
from appliance.features.citus.text import group_table, job_line
from appliance.ha.model.linked.citus import JOB_ENDED
from appliance.words import escaped

_REQUEST_LIMIT_S = 7 * 86400.0
_POLL_S = 0.5
_CONTINUES = "it continues; see `appliance citus status`"


def status(output: Format) -> int:
    view = expect_features(connect().read("/api/v1/cluster"), "citus", "link")
    citus = view.get("citus")
    if not citus:
        raise CommandError(Code.REFUSED, f"{view['name']} is not a Citus group; set citus.group and citus.database")
    own = (each for each in (*view["problems"], *view["notices"]) if each["code"].startswith(("citus.", "link.")))
    notes = [
        *map(job_line, citus["jobs"]),
        *(f"{link['peer']} is invited" for link in view["links"] if link["state"] == "invited"),
        *(f"{g['name']}: {g['problem']}" for g in citus["groups"] if g["problem"] and g["group"] != citus["group"]),
        *(f"{each['message']} ({each['code']})" for each in own),
    ]
    return _show(citus, output, *group_table(citus).lines(), *([""] if notes else []), *notes)


def rebalance(reason: str, options: RunOptions, *, block_writes: bool, stop: bool) -> int:
    body = {"block_writes": block_writes, "stop": stop, "reason": reason}
    question = "Stop the rebalance?" if stop else "Move these shards?"
    change = ChangeRequest("citus rebalance", "/api/v1/citus/rebalances", body, question, limit_s=_REQUEST_LIMIT_S)
    if (answer := request(client := connect(), change, options)) is None:
        return Code.DONE
    requested = answer.body["citus"]["requested_jobs"]
    if not requested:
        return _show(answer.body["citus"], options.output, "✓ no shard has to move")

    def ended(citus: Document) -> list[Document]:
        jobs = (job for job in citus["jobs"] if job["database"] in requested and job["state"] in JOB_ENDED)
        return [job for job in jobs if job["id"] >= requested[job["database"]]]

    citus = _follow(client, answer.body, options, lambda seen: len(ended(seen)) == len(requested))
    if citus is None:
        return Code.UNKNOWN
    if not stop and (unfinished := [job for job in ended(citus) if job["state"] != "finished"]):
        raise CommandError(Code.FAILED, job_line(unfinished[0]))
    return _show(citus, options.output, f"✓ the rebalance {'is stopped' if stop else 'has finished'}")


def acknowledge_restore(reason: str, options: RunOptions) -> int:
    path, question = "/api/v1/citus/acknowledgements", "Accept the data of these groups?"
    answer = request(connect(), ChangeRequest("citus acknowledge-restore", path, {"reason": reason}, question), options)
    return Code.DONE if answer is None else _show(answer.body["citus"], options.output, "✓ the restore is acknowledged")


def remove(name: str, reason: str, options: RunOptions, *, block_writes: bool, cancel: bool) -> int:
    body = {"name": name, "block_writes": block_writes, "cancel": cancel, "reason": reason}
    question = f"Cancel the removal of {name}?" if cancel else f"Move all shards off {name}, and remove it?"
    change = ChangeRequest("citus remove", "/api/v1/citus/removals", body, question, limit_s=_REQUEST_LIMIT_S)
    if (answer := request(client := connect(), change, options)) is None:
        return Code.DONE

    def stages(citus: Document) -> list[str]:
        return [group["removal"] for group in citus["groups"] if name in {group["name"], str(group["group"])}]

    citus = _follow(client, answer.body, options, lambda seen: not any(stages(seen)))
    if citus is None:
        return Code.UNKNOWN
    if stages(citus) and not cancel:
        raise CommandError(Code.FAILED, f"the removal of {name} was cancelled")
    done = f"the removal of {name} is cancelled" if cancel else f"{name} is removed; its cluster can be stopped"
    return _show(citus, options.output, f"✓ {done}")


def _follow(
    client: Client, first: Document, options: RunOptions, is_over: Callable[[Document], bool]
) -> Document | None:
    """Print the progress until the end, also across failovers. Return None with --no-wait."""
    if not options.wait:
        _show(first["citus"], options.output, "accepted; see `appliance citus status`")
        return None
    view, shown, deadline = first, list[str](), Deadline(options.timeout_s)
    try:
        with waiting("moving shards") as bar:
            while not is_over(view["citus"]):
                jobs = [job for job in view["citus"]["jobs"] if job["state"] not in JOB_ENDED]
                tasks = sum(job["tasks"] for job in jobs)
                bar.advance(sum(job["done"] for job in jobs) / tasks if tasks else None, time.monotonic())
                lines = [job_line(job) for job in jobs]
                lines += [each["message"] for each in view["problems"] if each["code"].startswith("citus.")]
                say(sys.stderr, *(f"  {escaped(line)}" for line in lines if line not in shown))
                deadline.observe(view, sum(job["done"] for job in jobs))
                if deadline.passed:
                    raise CommandError(Code.UNKNOWN, f"not finished within {options.timeout_s:g} s, but {_CONTINUES}")
                shown = lines
                time.sleep(_POLL_S)
                with suppress(CommandError):
                    newer = client.cluster()
                    view = newer if newer["citus"] and newer["applied"]["index"] >= first["applied"]["index"] else view
    except KeyboardInterrupt:
        raise CommandError(Code.INTERRUPTED, f"stopped waiting, but {_CONTINUES}") from None
    citus: Document = view["citus"]
    return citus


def _show(citus: Document, output: Format, *text: str) -> int:
    emit(citus, group_table(citus), output, text=list(text))
    return Code.DONE
