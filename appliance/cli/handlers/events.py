"""`appliance events`: show and follow the cluster's event history."""

import time

from appliance.cli.client.api import Client, Document, connect
from appliance.cli.term.exits import CommandError
from appliance.cli.term.output import Format, Table, emit

LOOK_S = 0.5


def events(follow: bool, limit: int, output: Format) -> None:
    """Print events. `follow` continues until interrupted, on any node: event numbers are the same on all."""
    client = connect()
    found = _since(client, 0)[-limit:]
    emit(found, _table(found, whole=follow), output)
    after = found[-1]["number"] if found else 0
    while follow:
        time.sleep(LOOK_S)
        try:
            news = _since(client, after)
        except CommandError:
            continue  # no node is reachable at the moment
        for event in news:
            after = event["number"]
            table = _table([event], whole=True)
            emit(event, table, output, text=table.lines()[1:])


def _since(client: Client, after: int) -> list[Document]:
    found: list[Document] = client.read(f"/api/v1/events?after={after}")["events"]
    return found


def _table(found: list[Document], *, whole: bool) -> Table:
    """Rows that are printed one by one must be `whole`, or each would have other columns."""
    rows = [
        [str(e["number"]), e["at"] or "-", e["kind"], e["text"], e["requester"] or "-", e["reason"] or "-"]
        for e in found
    ]
    return Table(["NO", "WHEN", "KIND", "WHAT", "BY", "REASON"], rows, whole=whole)
