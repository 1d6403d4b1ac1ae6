"""The log in a report has no statement or value, whatever its format and language."""

from random import Random

import pytest

from appliance.postgres.log.redaction import without_statements

PREFIXES = ("", "2026-12-01 10:00:00.123 UTC [7] app@shop ", "2026-12-01 10:00:00 UTC:10.0.0.1(5):app@shop:[7]:")
RECORDS = (
    *(
        [f"{label}:  {{}}"]
        for label in ("STATEMENT", "QUERY", "CONTEXT", "ANWEISUNG", "INSTRUCTION ", "ОПЕРАТОР", "文")
    ),
    *([f"LOG:  {start}{{}}"] for start in ("statement: ", "Anweisung: ", "duration: 1.5 ms  plan: ", 'execute "a": ')),
    ['ERROR:  syntax error at or near "{}" at character 5'],
    ["ERROR:  error de sintaxis en o cerca de «{}»"],
    ['FATAL:  invalid value for parameter "app.key": "{}"'],
    ["FEHLER:  Syntaxfehler bei »{}«"],
    ["ERROR:  duplicate key", "DETAIL:  Key (a)=({}) already exists.", "HINT:  {}"],
    ["ERROR:  {}", "CONTEXT:  PL/pgSQL function f() line 1 at RAISE"],
    ["LOG:  server process (PID 7) was terminated by signal 9: Killed", "DETAIL:  Failed process was running: {}"],
    ["LOG:  execute <unnamed>: SELECT $1", "DETAIL:  parameters: $1 = '{}'"],
    ['{{"error_severity":"ERROR","statement":"{}"}}'],
    ['2026-12-01 10:00:00.123 UTC,"app","shop",7,ERROR,42704,"{}"'],
)
PIECES = ("secret", "secret", " ", "'", '"', "$$", "\\", "\n\t", "\r", "\u2028", ": ", "»", " LOG:  ", " ERROR:  ")


@pytest.mark.parametrize("record", RECORDS)
def test_no_spelling_of_a_secret_is_kept(record):
    random = Random(8)
    for _ in range(300):
        prefix, secret = random.choice(PREFIXES), "".join(random.choices(PIECES, k=random.randint(1, 8)))
        log = "".join(f"{prefix}{line.format(secret)}\n" for line in record)
        assert "secret" not in without_statements(log), log


@pytest.mark.parametrize("prefix", PREFIXES)
@pytest.mark.parametrize(
    "line",
    [
        "LOG:  started streaming WAL from primary at 0/3000000 on timeline 2",
        "LOG:  database system was shut down at 2026-12-01 10:00:00 UTC",
        "LOG:  checkpoint complete: wrote 3 buffers (0.0%); write=0.001 s",
        'PANIC:  could not write to file "x": No space left on device',
        'ERROR:  42704: role "x" does not exist',
        "ERROR:  invalid page in block 5 of relation base/5/16384",
    ],
)
def test_the_cause_of_a_fault_is_kept(prefix, line):
    assert without_statements(f"{prefix}{line}\n") == f"{prefix}{line}\n".replace('"x"', "[HIDDEN]")


def test_the_output_of_a_command_is_reduced_to_its_error_code():
    log = "\tsecret\n+ upload --key secret\nERROR: [082]: secret\n"
    assert without_statements(log) == "[HIDDEN]\nERROR: [082]: [HIDDEN]\n"
