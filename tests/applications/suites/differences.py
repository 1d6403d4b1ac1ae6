"""The known differences between a pooled port and a direct connection.

Each names the tests, statements and outputs that it explains, so a listed test is still compared everywhere else.
A new cause also belongs in docs/reference/pooled-ports.md.
"""

import re
from dataclasses import dataclass
from itertools import zip_longest


@dataclass(frozen=True)
class Difference:
    """All fields but the cause are regular expressions. `tests` must match a whole name."""

    cause: str
    tests: str
    statement: str = ""
    direct: str = ""
    pooled: str = ""
    only_in: str = r"[\s\S]+"
    """the outputs must be equal without this"""

    def explains(self, test, statement, direct, pooled):
        if re.sub(self.only_in, "", direct) != re.sub(self.only_in, "", pooled):
            return False
        texts = ((self.statement, statement), (self.direct, direct), (self.pooled, pooled))
        return re.fullmatch(self.tests, test) and all(re.search(pattern, text) for pattern, text in texts)


_NO_ERROR = r"\A(?![\s\S]*ERROR:)"
_ADDED_LINES = {
    "a listening client gets a notice": "DEBUG:  this client keeps its server connection while it listens\n",
    "the error of currval has a hint": "HINT:  A pooled connection can lose the value at the end of a transaction.*\n",
}
_FRESH_PLAN = "a function is compiled and planned again, so an error about its stale plan does not occur"
_USED_BACKEND = "other clients have used the server connection before"
_STALE_PLAN = "does not match that when preparing the plan|row type of datum tuple was altered"

REGRESSION = (
    Difference(_FRESH_PLAN, "plpgsql_cache|plpgsql_record|rowtypes_alter", direct=_STALE_PLAN, pooled=_NO_ERROR),
    Difference(_FRESH_PLAN, "rowtypes_alter", r"SELECT \* FROM rta_tab", r"\(1 row\)", r"\(2 rows\)"),
    Difference(_FRESH_PLAN, "plpgsql_record", "sillyaddtwo", *['ERROR:  type "mutable2" does not exist'] * 2),
    Difference(_USED_BACKEND, "guc", "SET plpgsql.extra_foo_warnings", pooled='"plpgsql" is a reserved prefix'),
    Difference(_USED_BACKEND, "guc", "LOAD 'plpgsql'", direct="is now a reserved prefix", pooled=r"\A\Z"),
    Difference(_USED_BACKEND, "temp", "PREPARE TRANSACTION 'twophase_search'", "temporary objects", r"\A\Z"),
    Difference(
        "lastval is unknown after setval", "sequence", r"lastval\(\)", "99", "ERROR:  lastval is not yet defined"
    ),
    Difference("each server connection's temporary schema takes OIDs", "opr_sanity|stats_import", only_in=r"\b\d{5}\b"),
    Difference("the WAL position differs", "sequence", "pg_get_sequence_data", only_in=r"0/[0-9A-F]+"),
    Difference(_USED_BACKEND, "stats|temp", "SET temp_buffers", pooled="cannot be changed after any temporary"),
    Difference(_USED_BACKEND, "temp", "test_temp", "no empty local buffer available", _NO_ERROR),  # after that refusal
    Difference(
        "a login trigger fires for server connections, not clients", "event_trigger_login", r"\\c\n|user_logins"
    ),
    Difference(
        "each server connection reports its statistics by itself",
        "stats",
        r"pg_stat_|pg_statio_",
        pooled=_NO_ERROR,
        only_in=r"\b(\d+|t|f)\b| +",
    ),
)
_INVENTED_PID = "the process ID that a driver gets at login is PgBouncer's invention"
DRIVER = (
    Difference(
        "a protocol trace can show the pin's message after ReadyForQuery",
        r"test_pipeline\.test_executemany_trace_returning",
        pooled="assert 'B' == 'F'",
    ),
    Difference(
        _INVENTED_PID,
        r"test_connection\.test_(broken|right_exception_on_server_disconnect)",
        pooled=r"DID NOT RAISE <class 'psycopg\.(OperationalError|errors\.AdminShutdown)'>",
    ),
    Difference(
        _INVENTED_PID,
        r"test_(connection|transaction)\.test_context_inerror_rollback_no_clobber(\[asyncio-pipeline=o(n|ff)\])?",
        pooled=r"assert 0 == 1\n.*where 0 = len\(\[\]\)",
    ),
    Difference(_INVENTED_PID, r"test_notify\.test_notify_handlers", pooled=r"\.pid\n.*\.backend_pid"),
)


def explain(control, pooled, known):
    """Return the causes of the differences by test. Fail for any other difference."""
    assert pooled.keys() == control.keys()
    causes = {}
    unexplained = []
    for test, steps in control.items():
        for expected, found in zip_longest(steps, pooled[test], fillvalue=["", ""]):
            if found == expected:
                continue
            if explanation := _causes(test, expected, found, known):
                causes.setdefault(test, set()).update(explanation)
            else:
                direct_text, pooled_text = "".join(expected)[-1500:], "".join(found)[-1500:]
                unexplained.append(f"{test}\n--- direct\n{direct_text}\n--- pooled\n{pooled_text}")
            if found[0] != expected[0] or "connection to server was lost" in found[1]:
                break  # the rest is out of step
    assert not unexplained, f"{len(unexplained)} unknown differences:\n\n" + "\n\n".join(unexplained[:30])
    return {test: sorted(found) for test, found in causes.items()}


def _causes(test, expected, found, known):
    statement, output = found
    if statement != expected[0]:
        return []
    causes = []
    for cause, line in _ADDED_LINES.items():
        output, count = re.subn(line, "", output)
        if count:
            causes.append(cause)
    if output == expected[1]:
        return causes
    matching = [each.cause for each in known if each.explains(test, statement, expected[1], output)]
    return causes + matching if matching else []
