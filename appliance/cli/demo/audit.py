"""The final check of `demo load`: count the acknowledged rows that the current primary lacks.

A standby may only lag, and a replaced primary still has the rows that the cluster has lost. So a server counts only if
it commits a write together with the read, and no server has shown a later timeline.
"""

import time
from contextlib import closing
from dataclasses import dataclass, replace

import psycopg

from appliance.cli.demo.session import Session, reason
from appliance.cli.demo.table import TIMELINE, LoadTable, Timeline, timeline_in
from appliance.cli.demo.target import Parameters, address, each_server, silent_addresses
from appliance.cli.demo.writer import Ledger
from appliance.cli.term.exits import Code

PRIMARY_LIMIT_S = 30.0
RETRY_S = 0.5


@dataclass(frozen=True, slots=True)
class Checked:
    lost: int
    address: str
    timeline: Timeline
    silent: tuple[str, ...] = ()
    """the hosts in the string that did not tell their timeline"""


@dataclass(frozen=True, slots=True)
class Unchecked:
    code: Code
    reason: str


def audit(parameters: Parameters, table: LoadTable, ledger: Ledger, written: list[Parameters]) -> Checked | Unchecked:
    """Wait up to PRIMARY_LIMIT_S for a server that counts. Add each server that commits a write to `written`."""
    deadline_s = time.monotonic() + PRIMARY_LIMIT_S
    seen = set(ledger.timelines)
    while True:
        outcome = _ask_all(parameters, table, set(ledger.acknowledged), seen, written)
        if isinstance(outcome, Checked) or time.monotonic() > deadline_s:
            return outcome
        time.sleep(RETRY_S)


def unless_doubtful(outcome: Checked | Unchecked, ledger: Ledger) -> Checked | Unchecked:
    """Withdraw "nothing lost" if a silent host may be the new primary. Only the last replaced primary is excused.

    The other standbys cannot tell. They show a new timeline only once they have flushed pages of it.
    """
    if isinstance(outcome, Unchecked) or outcome.lost:
        return outcome
    replaced = [spellings for timeline, spellings in ledger.primaries.items() if timeline != outcome.timeline]
    doubtful = [each for each in outcome.silent if not replaced or each not in replaced[-1]]
    if not doubtful:
        return outcome
    found = f"{outcome.address} has all rows, but {', '.join(doubtful)} did not answer"
    return Unchecked(Code.UNKNOWN, f"{found}; check that {outcome.address} is still your cluster's primary")


def _ask_all(
    parameters: Parameters, table: LoadTable, acknowledged: set[int], seen: set[Timeline], written: list[Parameters]
) -> Checked | Unchecked:
    """Ask every address, because libpq would stop at the first that accepts writes. Add their timelines to `seen`."""
    answers: list[Checked] = []
    problems: list[str] = []
    heard: list[Parameters] = []
    asked = each_server(parameters)
    for server in asked:
        try:
            with closing(Session(server)) as session:
                seen.add(timeline_in(session.run(TIMELINE)[0]))
                heard.append(server)
                # One transaction, so that a proxy cannot send its parts to different servers.
                write = (table.create_if_missing(), table.insert(next(table.numbers)))
                *_, rows, timeline = session.run(*write, table.select(), TIMELINE)
        except psycopg.Error as error:
            problems.append(f"{address(server)}: {reason(error)}")
            continue
        if server not in written:
            written.append(server)
        lost = acknowledged - {int(number) for (number,) in rows}
        answers.append(Checked(len(lost), session.address, timeline_in(timeline)))
    seen.update(answer.timeline for answer in answers)
    current = [answer for answer in answers if not any(map(answer.timeline.precedes, seen))]
    if current:
        silent = tuple(silent_addresses(parameters, asked, heard))
        return replace(max(current, key=lambda answer: answer.lost), silent=silent)
    if answers:
        stale = answers[0]
        later = max(each.number for each in seen if stale.timeline.precedes(each))
        problem = f"{stale.address} is a former primary on timeline {stale.timeline.number}; the cluster is on {later}"
        return Unchecked(Code.UNKNOWN, "; ".join([problem, *problems]))
    return Unchecked(Code.UNREACHABLE, f"no server has committed a write: {'; '.join(problems)}")
