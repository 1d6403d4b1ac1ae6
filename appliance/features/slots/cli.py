"""Carry out the `appliance slots` commands."""

import re

from appliance.cli.client.api import Document, connect
from appliance.cli.handlers.operation import ChangeRequest, request
from appliance.cli.options import RunOptions
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit
from appliance.features.slots.text import slot_table

_PATH = "/api/v1/slots"


def listed(output: Format) -> None:
    slots = connect().read(_PATH)["slots"]
    header, *rows = slot_table(slots)
    fixed = len(header) - len({copy["member"] for slot in slots for copy in slot["members"]})
    table = Table([*(title.upper().replace(" ", "_") for title in header[:fixed]), *header[fixed:]], rows)
    reasons = [f"{s['name']} on {c['member']}: {c['detail']}" for s in slots for c in s["members"] if c["detail"]]
    text = [*table.lines(), *([""] if reasons else []), *reasons] if slots else ["no logical slots are kept"]
    emit(slots, table, output, text=text)


def change(what: str, name: str, body: Document, options: RunOptions) -> None:
    if not re.fullmatch(r"[a-z0-9_]{1,63}", name):
        raise CommandError(Code.USAGE, f"{name!r} is not a valid slot name; see `appliance slots`")
    question = (
        f"{what.capitalize()} slot {name} on all members? Its consumer loses the changes that it has not received."
    )
    asked = ChangeRequest(f"slots {what}", f"{_PATH}/{name}/{what}", body, question)
    answer = request(connect(), asked, options)
    if answer is not None:
        done = "is dropped on all members" if what == "drop" else "is being created again; see `appliance slots`"
        emit(answer.body, Table(["SLOT"], [[name]]), options.output, text=[f"✓ slot {name} {done}"])
