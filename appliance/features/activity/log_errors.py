"""Collect the errors in PostgreSQL's log, without their texts."""

import re
from collections import Counter
from collections.abc import Collection, Iterator

from appliance.features.activity.log_formats import csv_entries, json_entries, stderr_entries
from appliance.features.activity.rules.error_kinds import Entry, classify
from appliance.features.activity.rules.sample import Failure, Logging
from appliance.node.health.server_log import ServerLog

_PREFERRED = ("jsonlog", "csvlog", "stderr")
"""Each format has all errors, but stderr may lack the SQLSTATE and the database."""
_LEAST_TO_SCALE = 3
_LOGIN_DATABASE = re.compile(r'\bdatabase "(.{1,63}?)"(?:$|[ ,])')
_LOGIN_ROLE = re.compile(r'\b(?:user|role) "(.{1,63}?)"(?:$|[ ,])')


def read_failures(log: ServerLog, logging: Logging, databases: Collection[str], now_s: float) -> list[Failure]:
    """Return those since the last call. Of a flood only a part is read, and stands for the rest."""
    news = list(log.news())
    best = next((form for form in _PREFERRED if any(form == each for _, each in news)), "")
    counts = Counter[Failure]()
    for text, form in news:
        for entry, count in Counter(_entries(text, form, logging, databases) if form == best else ()).items():
            if (failure := _failure(entry, logging, now_s)) is not None:
                counts[failure] += count
    scale = log.written_per_read.get(best, 1.0)
    by_source = Counter[object]()
    for failure, count in counts.items():
        by_source[failure.database, failure.kind] += count
    # One stray error that happens to be in that part must not stand for hundreds.
    return [
        failure._replace(times=count * scale if by_source[failure.database, failure.kind] >= _LEAST_TO_SCALE else count)
        for failure, count in counts.items()
    ]


def _entries(text: str, form: str, logging: Logging, databases: Collection[str]) -> Iterator[Entry]:
    if form == "jsonlog":
        return json_entries(text)
    if form == "csvlog":
        return csv_entries(text)
    return stderr_entries(text, logging.prefix, databases)


def _failure(entry: Entry, logging: Logging, now_s: float) -> Failure | None:
    kind = classify(entry, has_context=logging.verbosity != "terse")
    if kind is None or entry.database == "[unknown]":  # a replication connection, or no startup packet
        return None
    # Without a user in the prefix, only the statement tells a client's error from that of a subscription or a vacuum.
    has_statements = logging.is_english and logging.min_error_statement not in {"log", "fatal", "panic"}
    if has_statements and not (entry.is_fatal or entry.statement or entry.role or entry.database):
        return None
    database = entry.database
    role = entry.role
    if entry.is_fatal and not database and (found := _LOGIN_DATABASE.search(entry.message)):
        database = found[1]
    if entry.is_fatal and not role and (found := _LOGIN_ROLE.search(entry.message)):
        role = found[1]
    return Failure(database, role, entry.pid, kind, hash(entry.message), now_s)
