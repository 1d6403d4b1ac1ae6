"""The final check of `demo load`: count the acknowledged rows that the current primary lacks.

A standby may only lag, and a replaced primary still has the rows that the cluster has lost. So a server counts only if
it commits a write together with the read, and no server has shown a later timeline.
"""

import time
from contextlib import closing
from dataclasses import dataclass

import psycopg

from appliance.cli.demo.session import Session, reason
from appliance.cli.demo.table import TIMELINE, LoadTable, Timeline, timeline_in
from appliance.cli.demo.target import Parameters, each_server
from appliance.cli.demo.writer import Ledger
from appliance.cli.term.exits import Code

PRIMARY_LIMIT_S = 30.0
RETRY_S = 0.5


@dataclass(frozen=True, slots=True)
class Checked:
    lost: int
    server: Parameters
    address: str
    timeline: Timeline


@dataclass(frozen=True, slots=True)
class Unchecked:
    code: Code
    reason: str


def audit(parameters: Parameters, table: LoadTable, ledger: Ledger) -> Checked | Unchecked:
    """Wait up to PRIMARY_LIMIT_S for a server that counts."""
    deadline_s = time.monotonic() + PRIMARY_LIMIT_S
    seen = set(ledger.timelines)
    while True:
        outcome = _ask_all(parameters, table, set(ledger.acknowledged), seen)
        if isinstance(outcome, Checked) or time.monotonic() > deadline_s:
            return outcome
        time.sleep(RETRY_S)


def _ask_all(
    parameters: Parameters, table: LoadTable, acknowledged: set[int], seen: set[Timeline]
) -> Checked | Unchecked:
    """Ask every address, because libpq would stop at the first that accepts writes. Add their timelines to `seen`."""
    answers: list[Checked] = []
    problems: list[str] = []
    for server in each_server(parameters):
        try:
            with closing(Session(server)) as session:
                seen.add(timeline_in(session.run(TIMELINE)[0]))
                # One transaction, so that a proxy cannot send its parts to different servers.
                write = (table.create_if_missing(), table.insert(next(table.numbers)))
                *_, rows, timeline = session.run(*write, table.select(), TIMELINE)
        except psycopg.Error as error:
            problems.append(f"{_address(server)}: {reason(error)}")
            continue
        lost = acknowledged - {int(number) for (number,) in rows}
        answers.append(Checked(len(lost), server, session.address, timeline_in(timeline)))
    seen.update(answer.timeline for answer in answers)
    current = [answer for answer in answers if not any(map(answer.timeline.precedes, seen))]
    if current:
        return max(current, key=lambda answer: answer.lost)
    if answers:
        stale = answers[0]
        later = max(each.number for each in seen if stale.timeline.precedes(each))
        problem = f"{stale.address} is a former primary on timeline {stale.timeline.number}; the cluster is on {later}"
        return Unchecked(Code.UNKNOWN, "; ".join([problem, *problems]))
    return Unchecked(Code.UNREACHABLE, f"no server has committed a write: {'; '.join(problems)}")


def _address(server: Parameters) -> str:
    host = server.get("host") or server.get("hostaddr") or "the local socket"
    return f"{host}:{server['port']}" if server.get("port") else host
