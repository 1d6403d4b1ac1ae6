"""`demo load`: commit one row per transaction, then verify that every acknowledged row exists."""

import math
import signal
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

import psycopg

from appliance.cli.client.demo_layout import Layout, chosen
from appliance.cli.demo import drill, target
from appliance.cli.demo.audit import PRIMARY_LIMIT_S, RETRY_S, Checked, Unchecked, audit, unless_doubtful
from appliance.cli.demo.session import Session
from appliance.cli.demo.status import demo_uri
from appliance.cli.demo.table import LoadTable
from appliance.cli.demo.target import Parameters
from appliance.cli.demo.writer import Ledger, Writer
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit

_DISTRIBUTE = """
select create_distributed_table('demo_load', 'n')
where not exists (select from pg_dist_partition where logicalrelid = 'demo_load'::regclass)
"""
_COLUMNS = ("seconds", "acknowledged", "lost", "longest_gap_s", "errors")
_ERRORS_SHOWN = 5
_ONGOING_S = 1.0


def load(directory: str, seconds: float | None, output: Format) -> int:
    """Run the load on the demo, which keeps its table."""
    layout = Layout.load(chosen(directory))
    parameters, table = target.parse(demo_uri(layout)), LoadTable("demo_load")
    with _signals_interrupt():
        _prepare_demo(parameters, table.create_if_missing())
        if layout.workers:
            _prepare_demo(parameters, _DISTRIBUTE)
        ledger = _write(parameters, table, seconds)
        outcome = _check(parameters, table, ledger, written=[])
    return _conclude(ledger, outcome, output, {}, [])


def load_own(dsn: str, seconds: float | None, output: Format) -> int:
    """Run the load on any PostgreSQL, in a table that exists only meanwhile."""
    parameters = target.parse(dsn)
    verdict: Checked | Unchecked | None = None
    written: list[Parameters] = []
    with _signals_interrupt(), closing(drill.connect(parameters)) as session:
        table = drill.announce(session)
        drill.create(session, table)
        try:
            drill.commit(session, table)
            session.close()
            ledger = _write(parameters, table, seconds)
            outcome = _check(parameters, table, ledger, written)
            verdict = unless_doubtful(outcome, ledger)
        finally:
            session.close()
            is_removed = drill.remove(written or [parameters], table, is_current=isinstance(verdict, Checked))
    silent = list(outcome.silent) if isinstance(outcome, Checked) else None
    fields = {"table": table.name, "table_removed": is_removed, "not_checked": silent}
    return _conclude(ledger, verdict, output, fields, list(_details(ledger, outcome)), _condition(verdict))


@contextmanager
def _signals_interrupt() -> Iterator[None]:
    """Treat SIGTERM and a closed terminal like Ctrl-C. A signal that is ignored, as under `nohup`, stays so."""
    numbers = [each for each in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(each) is signal.SIG_DFL]
    for number in numbers:
        signal.signal(number, signal.default_int_handler)
    try:
        yield
    finally:
        for number in numbers:
            signal.signal(number, signal.SIG_DFL)


def _prepare_demo(parameters: Parameters, statement: str) -> None:
    """Run a repeatable statement. Retry it, because a coordinator accepts connections while a worker fails over."""
    deadline_s = time.monotonic() + PRIMARY_LIMIT_S
    while True:
        try:
            with closing(Session(parameters)) as session:
                session.run(statement)
                return
        except psycopg.Error as error:
            if time.monotonic() > deadline_s:
                message = f"cannot use the table demo_load: {' '.join(str(error).split())}; see `appliance status`"
                raise CommandError(Code.UNREACHABLE, message) from None
            time.sleep(RETRY_S)


def _write(parameters: Parameters, table: LoadTable, seconds: float | None) -> Ledger:
    began_s = time.monotonic()
    ledger = Ledger(began_s, last_s=began_s)  # the wait for the first row counts too
    until_s = math.inf if seconds is None else began_s + seconds
    with suppress(KeyboardInterrupt), closing(Writer(parameters, table, ledger, until_s)) as writer:
        while time.monotonic() < until_s:
            writer.write()
    ledger.end(time.monotonic())
    return ledger


def _check(parameters: Parameters, table: LoadTable, ledger: Ledger, written: list[Parameters]) -> Checked | Unchecked:
    try:
        return audit(parameters, table, ledger, written)
    except KeyboardInterrupt:
        return Unchecked(Code.INTERRUPTED, "the check was interrupted")


def _details(ledger: Ledger, outcome: Checked | Unchecked) -> Iterator[str]:
    yield f"errors             {ledger.errors.total()}"
    for message, times in ledger.errors.most_common(_ERRORS_SHOWN):
        yield f"  {times:>5}  {message}"
    yield f"primary changes    {max(0, len(ledger.timelines) - 1)}"
    if isinstance(outcome, Checked):
        yield f"checked on         {outcome.address}, timeline {outcome.timeline.number}"
        if outcome.silent:
            yield f"not checked        {', '.join(outcome.silent)}"


def _condition(outcome: Checked | Unchecked) -> str:
    """A replaced primary can have become the primary again, out of the writer's reach."""
    if isinstance(outcome, Checked) and outcome.silent and not outcome.lost:
        return f", unless {' or '.join(outcome.silent)} is the primary"
    return ""


def _conclude(
    ledger: Ledger,
    outcome: Checked | Unchecked,
    output: Format,
    fields: dict[str, object],
    details: list[str],
    condition: str = "",
) -> int:
    lost = outcome.lost if isinstance(outcome, Checked) else None
    is_ongoing = ledger.open_gap_s >= _ONGOING_S
    document = {
        "seconds": round(ledger.ended_s - ledger.began_s, 3),
        "acknowledged": len(ledger.acknowledged),
        "lost": lost,
        "longest_gap_s": round(ledger.longest_gap_s, 3),
        "errors": ledger.errors.total(),
        "error_messages": dict(ledger.errors.most_common()),
        "writes_resumed": not is_ongoing,
        "timelines": [timeline.number for timeline in ledger.timelines],
        "checked_on": outcome.address if isinstance(outcome, Checked) else None,
        **fields,
    }
    text = [
        f"rows acknowledged  {document['acknowledged']}",
        f"longest gap        {ledger.longest_gap_s:.2f} s{' or more: writes had not resumed' if is_ongoing else ''}",
        *details,
        f"acknowledged rows lost  {'unknown' if lost is None else lost}{condition}",
    ]
    cells = ["unknown" if document[key] is None else str(document[key]) for key in _COLUMNS]
    emit(document, Table([key.upper() for key in _COLUMNS], [cells]), output, text=text)
    if isinstance(outcome, Unchecked):
        raise CommandError(outcome.code, f"cannot tell whether rows were lost: {outcome.reason}")
    if not ledger.acknowledged:
        raise CommandError(Code.UNKNOWN, "no write was acknowledged, so nothing was tested")
    return Code.FAILED if lost else Code.DONE
