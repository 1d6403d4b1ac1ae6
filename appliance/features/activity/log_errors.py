"""Collect the errors in PostgreSQL's log, without their texts."""

import re
from collections import Counter
from collections.abc import Collection

from appliance.features.activity.rules.error_kinds import classify
from appliance.features.activity.rules.sample import Failure, Logging
from appliance.postgres.log.entries import Entry
from appliance.postgres.log.follower import Batch, LogReader

_TEXT_LIMIT = 1000
_POSITION = re.compile(r" at character \d+$")
_LEAST_TO_SCALE = 3
_LOGIN_DATABASE = re.compile(r'\bdatabase "(.{1,63}?)"(?:$|[ ,])')
_LOGIN_ROLE = re.compile(r'\b(?:user|role) "(.{1,63}?)"(?:$|[ ,])')


def is_client_error(entry: Entry) -> bool:
    return entry.is_error and not entry.is_background


def read_failures(reader: LogReader, logging: Logging, databases: Collection[str], now_s: float) -> list[Failure]:
    """Return those since the last call."""
    return [each for batch in reader.news(logging.prefix, databases) for each in _failures(batch, logging, now_s)]


def _failures(batch: Batch, logging: Logging, now_s: float) -> list[Failure]:
    """Of a flood only a part is read, and stands for the rest."""
    counts = Counter[Failure]()
    for entry, count in Counter(map(_shortened, batch.entries)).items():
        if (failure := _failure(entry, logging, now_s)) is not None:
            counts[failure] += count
    scale = batch.written_per_read
    by_source = Counter[object]()
    for failure, count in counts.items():
        by_source[failure.database, failure.kind] += count
    # One stray error that happens to be in that part must not stand for hundreds.
    return [
        failure._replace(times=count * scale if by_source[failure.database, failure.kind] >= _LEAST_TO_SCALE else count)
        for failure, count in counts.items()
    ]


def _shortened(entry: Entry) -> Entry:
    """Leave out what differs between the repetitions of an error, and bound the time that classifying takes."""
    parts = tuple((label, text[:_TEXT_LIMIT]) for label, text in entry.parts)
    return entry._replace(message=_POSITION.sub("", entry.message[:_TEXT_LIMIT]), prefix="", parts=parts)


def _failure(entry: Entry, logging: Logging, now_s: float) -> Failure | None:
    kind = classify(entry, has_context=logging.verbosity != "terse")
    if kind is None or entry.database == "[unknown]":  # a replication connection, or no startup packet
        return None
    # Without a user in the prefix, only the statement tells a client's error from that of a subscription or a vacuum.
    has_statements = logging.is_english and logging.min_error_statement not in {"log", "fatal", "panic"}
    is_fatal = entry.level == "FATAL"
    if has_statements and not (is_fatal or entry.part("STATEMENT") or entry.role or entry.database):
        return None
    database = entry.database
    role = entry.role
    if is_fatal and not database and (found := _LOGIN_DATABASE.search(entry.message)):
        database = found[1]
    if is_fatal and not role and (found := _LOGIN_ROLE.search(entry.message)):
        role = found[1]
    return Failure(database, role, entry.pid, kind, hash(entry.message), now_s)
