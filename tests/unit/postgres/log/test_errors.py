"""What PostgreSQL complained about since its last start."""

import pytest

from appliance.postgres.log.errors import ending, last_words, plain

START = "2026-11-23 05:53:22.042 UTC [2] LOG:  starting PostgreSQL 15.18\n"
PORT_TAKEN = """\
2026-11-23 05:53:22.042 UTC [2] LOG:  could not bind IPv4 address "127.0.0.1": Address already in use
2026-11-23 05:53:22.042 UTC [2] HINT:  Is another postmaster already running on port 5432?
2026-11-23 05:53:22.042 UTC [2] FATAL:  could not create any TCP/IP sockets
2026-11-23 05:53:22.043 UTC [2] LOG:  database system is shut down
"""
PORT_TAKEN_SAID = (
    'could not bind IPv4 address "127.0.0.1": Address already in use'
    " (Is another postmaster already running on port 5432?); could not create any TCP/IP sockets"
)


def written(tmp_path, text):
    log = tmp_path / "postgres.log"
    log.write_text(text)
    return log


def test_only_the_last_start_counts(tmp_path):
    log = written(
        tmp_path, f"{START}2026-11-23 05:50:00.000 UTC [1] FATAL:  something of long ago\n{START}{PORT_TAKEN}"
    )
    assert last_words(log) == PORT_TAKEN_SAID


def test_a_line_that_says_no_more_than_log_counts_when_it_is_explained(tmp_path):
    said = """\
2026-11-23 08:10:26.848 UTC [3] LOG:  invalid connection type "junk"
2026-11-23 08:10:26.848 UTC [3] CONTEXT:  line 7 of configuration file "/data/appliance_hba.conf"
2026-11-23 08:10:26.848 UTC [3] FATAL:  could not load pg_hba.conf
2026-11-23 08:10:26.856 UTC [3] LOG:  database system is shut down
"""
    assert last_words(written(tmp_path, START + said)) == (
        'invalid connection type "junk" (line 7 of configuration file "/data/appliance_hba.conf");'
        " could not load pg_hba.conf"
    )


def test_what_is_said_before_there_is_a_log_counts(tmp_path):
    """Such a start has no line to begin with: what an earlier one said must not hide it."""
    early = "postgres: superuser_reserved_connections (200) must be less than max_connections (100)\n"
    before = START + "2026-11-23 05:50:00.000 UTC [1] ERROR:  something of long ago\n" * 9
    log = written(tmp_path, before + early)
    assert last_words(log, len(before)) == early.removeprefix("postgres: ").strip()
    assert last_words(written(tmp_path, early), 10**6) == early.removeprefix("postgres: ").strip(), "a log that was cut"


def test_clients_and_what_every_start_says_are_no_reason(tmp_path):
    said = """\
2026-11-23 08:26:42.186 UTC [5] LOG:  database system was interrupted while in recovery at log time 2026-11-23
2026-11-23 08:26:42.186 UTC [5] HINT:  If this has occurred more than once some data might be corrupted.
2026-11-23 08:26:42.187 UTC [6] postgres@postgres FATAL:  the database system is starting up
2026-11-23 08:26:42.187 UTC [6] postgres@postgres DETAIL:  it is
2026-11-23 08:26:42.190 UTC [5] WARNING:  specified neither primary_conninfo nor restore_command
2026-11-23 08:26:42.190 UTC [5] HINT:  The database server will regularly poll the pg_wal subdirectory.
2026-11-23 08:26:42.200 UTC [5] FATAL:  could not write to file "pg_wal/xlogtemp.5": No space left on device
"""
    reason = 'could not write to file "pg_wal/xlogtemp.5": No space left on device'
    assert last_words(written(tmp_path, START + said)) == reason


def test_nothing_is_known_without_a_log(tmp_path):
    assert last_words(tmp_path / "postgres.log") == ""


def test_a_repeated_complaint_is_told_once_and_not_at_any_length(tmp_path):
    log = tmp_path / "postgres.log"
    log.write_text("FATAL:  no\n" * 10 + f"FATAL:  {'x' * 2000}\n")
    assert last_words(log).startswith("…xxx")
    assert len(last_words(log)) == 500
    log.write_text("FATAL:  no\n" * 10 + "FATAL:  room\n")
    assert last_words(log) == "no; room"


def test_what_a_program_says_comes_without_times_and_process_ids():
    said = [
        '2026-11-23 08:31:19.772 GMT [18923] FATAL:  invalid value for parameter "work_mem": "5XB"',
        '2026-11-23 08:31:19.772 GMT [18923] HINT:  Valid units are "B" and "kB".',
        "",
        "postgres: no luck",
    ]
    assert plain(said) == (
        'invalid value for parameter "work_mem": "5XB"; Valid units are "B" and "kB"; postgres: no luck'
    )


REDIRECTED = """\
2026-11-23 05:53:22.040 UTC [2] LOG:  redirecting log output to logging collector process
2026-11-23 05:53:22.040 UTC [2] HINT:  Future log output will appear in directory "log".
"""
COLLECTED = {
    "stderr": f"{START}[1] FATAL:  long ago\n{START}[2] FATAL:  no port\n[2] HINT:  Free it.\n",
    "csvlog": '2026-11-23 05:53:22.042 UTC,,,2,,a,3,,2026-11-23 05:53:22 UTC,,0,FATAL,XX000,"no port",,"Free it.",,\n',
    "jsonlog": 'cut"}\n{"error_severity":"FATAL","message":"no port","hint":"Free it."}\n'
    '{"user":"app","error_severity":"ERROR","message":"of a client"}\n',
}


@pytest.mark.parametrize("form", COLLECTED)
def test_the_cause_is_read_from_the_logging_collector(tmp_path, form):
    (tmp_path / "current_logfiles").write_text(f"{form} collected\n")
    (tmp_path / "collected").write_text(COLLECTED[form])
    assert last_words(written(tmp_path, REDIRECTED), 0, tmp_path) == "no port (Free it)"
    assert last_words(written(tmp_path, PORT_TAKEN), 0, tmp_path) == PORT_TAKEN_SAID, "this start had no collector"


def test_a_log_that_cannot_be_read_is_named(tmp_path):
    assert last_words(written(tmp_path, REDIRECTED), 0, tmp_path) == (
        'the cause is in PostgreSQL\'s own log (Future log output will appear in directory "log");'
        " see `appliance logs --postgres`"
    )


def test_a_command_in_a_message_is_hidden(tmp_path):
    log = written(
        tmp_path, "[2] LOG:  archive command failed\n[2] DETAIL:  The failed archive command was: push FAKE\n"
    )
    assert last_words(log) == "archive command failed (The failed archive command was: [HIDDEN])"


def test_no_statement_reaches_the_status_whatever_the_prefix(tmp_path):
    log = tmp_path / "postgres.log"
    log.write_text(
        '[1] ERROR:  syntax error at or near "secret"\n[1] STATEMENT:  SELECT\n\tERROR:  secret\n'
        "[1] LOG:  execute a: SELECT 'secret', $1\n[1] DETAIL:  parameters: $1 = 'secret'\n"
        "[2] LOG:  server process was terminated\n[2] DETAIL:  Failed process was running: SELECT 'secret'\n"
    )
    assert last_words(log) == "server process was terminated (Failed process was running: [HIDDEN])"


@pytest.mark.parametrize(("level", "lsn"), [("FATAL", 0x1_0300_0060), ("PANIC", 0x1_0300_0060), ("WARNING", 0)])
def test_the_record_that_has_ended_the_last_start_is_found(tmp_path, level, lsn):
    said = f"""\
2026-11-23 08:10:26.848 UTC [3] {level}:  directory "/mnt/late" does not exist
2026-11-23 08:10:26.848 UTC [3] CONTEXT:  WAL redo at 1/3000060 for Tablespace/CREATE: 16390 "/mnt/late"
2026-11-23 08:10:26.849 UTC [2] LOG:  startup process (PID 3) exited with exit code 1
"""
    assert ending(written(tmp_path, START + said), 0, None, 2).record_lsn == lsn
    assert ending(written(tmp_path, START + said + START + PORT_TAKEN), 0, None, 2).record_lsn == 0


@pytest.mark.parametrize(
    ("said", "expected"),
    [
        ("LOG:  startup process (PID 3) exited with exit code 1\nLOG:  database system is shut down\n", True),
        ("LOG:  ending log output to stderr\n", None),
        ("LOG:  Startprozess (PID 3) beendete mit Status 1\n", None),
        ("LOG:  startup process (PID 3) was terminated by signal 9: Killed\n", False),
        ("LOG:  server process (PID 4) was terminated by signal 11: Segmentation fault\n", False),
        (PORT_TAKEN, False),
        ('FATAL:  configuration file "postgresql.conf" contains errors\n', False),
        ('FATAL:  could not write lock file "postmaster.pid": No space left on device\n', False),
    ],
)
def test_the_log_shows_whether_recovery_has_failed(tmp_path, said, expected):
    assert ending(written(tmp_path, said), 0, None, 2).in_recovery is expected


@pytest.mark.parametrize("names", ["", "app@shop "])
def test_only_the_postmaster_and_its_startup_process_show_a_failed_record(tmp_path, names):
    """A parallel worker's prefix has no names."""
    forged = (
        f"[9] {names}FATAL:  x\n[9] {names}CONTEXT:  WAL redo at 0/1 for Heap\n"
        f"[9] {names}LOG:  startup process (PID 9) exited with exit code 1\n"
    )
    found = ending(written(tmp_path, START + forged + PORT_TAKEN), 0, None, 2)
    assert (found.crash, found.record_lsn, found.in_recovery) == ("", 0, False)
    real = "[3] FATAL:  y\n[3] CONTEXT:  WAL redo at 0/2 for Heap\n"
    crash = "[2] LOG:  startup process (PID 3) exited with exit code 1\n"
    found = ending(written(tmp_path, START + real + forged + crash + forged), 0, None, 2)
    assert (found.words, found.record_lsn, found.in_recovery) == ("y (WAL redo at 0/2 for Heap)", 2, True)
