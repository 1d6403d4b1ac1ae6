"""Times, durations and schedules in the spellings that people and programs use."""

import random
import re
import time
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta, timezone

import pytest

from appliance.cli.options import seconds_ago, time_of
from appliance.cluster.apply import apply
from appliance.cluster.backup.policy import schedule
from appliance.cluster.commands import SetConfig
from appliance.cluster.config_input import convert, problems
from appliance.cluster.config_parsers import ConfigError, typed_duration_s
from appliance.config.tags import problem_of, typed
from appliance.input import InputError
from appliance.input.times import read_time
from tests.unit.cluster.building import state

NOW = datetime(2026, 12, 30, 23, 30, tzinfo=UTC)
TIMES = {
    "2026-12-29 13:05:07.123 UTC": "2026-12-29T13:05:07.123Z",
    "2026-12-29 13:05:07 +0100": "2026-12-29T12:05:07Z",
    "2026-12-29 13:05 Europe/Berlin": "2026-12-29T12:05Z",
    "Tue Dec 29 13:05:07 UTC 2026": "2026-12-29T13:05:07Z",
    "Tue 2026-12-29 13:05:07 UTC": "2026-12-29T13:05:07Z",
    "Tue Dec 29 01:05:07 PM CET 2026": "2026-12-29T12:05:07Z",
    "Tue Dec 29 13:05:07 -03 2026": "2026-12-29T16:05:07Z",
    "2026-10-25 02:30 CEST": "2026-10-25T00:30Z",
    "2026-10-25 02:30 CET": "2026-10-25T01:30Z",
    "yesterday 13:05 CET": "2026-12-30T12:05Z",
    "2026-12-29 13:05:07.5 +0000 UTC": "2026-12-29T13:05:07.5Z",
    "Dec 31 13:05:07 UTC": "2025-12-31T13:05:07Z",
    "December 29th, 2026 at 12am UTC": "2026-12-29T00:00Z",
    "29/12/2026 13:05Z": "2026-12-29T13:05Z",
    "yesterday 13:05 +01": "2026-12-30T12:05Z",
    "monday 13:05 UTC": "2026-12-28T13:05Z",
    "23:45 UTC": "2026-12-29T23:45Z",
    "@1798549507": "2026-12-29T13:05:07Z",
}
DURATIONS = {"1h30m": 5400, "1.5 Hours": 5400, "an hour and 30 mins": 5400, "PT90M": 5400, "1 day 01:00:00": 90000}
SCHEDULES = {
    **dict.fromkeys(("sunday 01:00", "0 1 * * 0", "0 1 * * 7", "Sundays at 1am", "Sun *-*-* 01:00:00"), "sun 01:00"),
    **dict.fromkeys(("mon-fri 01:00", "0 1 * * MON-FRI", "weekdays 1:00 UTC"), "mon,tue,wed,thu,fri 01:00"),
    **dict.fromkeys(("0 */12 * * *", "every 12 hours", "every day at noon and midnight"), "daily 00:00,12:00"),
    "daily 01:00:00": "daily 01:00",
    "sat to mon 1:30 pm": "mon,sat,sun 13:30",
    "@hourly": "hourly",
}


@pytest.fixture
def in_berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "Europe/Berlin")
        time.tzset()
        yield
    time.tzset()


def test_times(in_berlin):
    for text, meant in TIMES.items():
        assert read_time(text, NOW, future=False) == datetime.fromisoformat(meant), text
    assert read_time("02:00 UTC", NOW, future=True) == datetime(2026, 12, 31, 2, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("01/02/2026 13:05 UTC", "2026-01-02T13:05+00:00 or 2026-02-01T13:05+00:00"),
        ("2026-10-25 02:30 Europe/Berlin", "02:30+02:00 or 2026-10-25T02:30+01:00"),
        ("2026-03-29 02:30 Europe/Berlin", "ambiguous"),
        ("2026-12-29 13:05 UTC+1", "13:05+01:00 or 2026-12-29T13:05-01:00"),
        ("2026-12-29 13:05 IST", "an abbreviation that this host does not use"),
        ("2026-12-29 13:05 JST", "an abbreviation that this host does not use"),
        ("2026-07-01 13:05 CET", "an abbreviation that this host does not use"),
        ("01/07/2026 13:05 CET", "an abbreviation that this host does not use"),
        ("Mon 2026-12-29 13:05 UTC", "is a Tuesday"),
        ("Dec 29 13:05:07", "no time zone; use for example 2026-12-29T13:05:07Z"),
        ("2026-12-29 13:05 Mars/Base", "unknown time zone"),
        ("2026-12-29 13:05 PM UTC", "not a valid time"),
    ],
)
def test_a_doubtful_time_is_refused(in_berlin, text, message):
    with pytest.raises(InputError, match=re.escape(message)):
        read_time(text, NOW, future=False)


def test_printed_times_are_read_back():
    draw = random.Random(1)
    for _ in range(40):
        moment = datetime.fromtimestamp(
            draw.randrange(1 << 32), timezone(timedelta(minutes=15 * draw.randint(-48, 56)))
        )
        for form in ("%a %b %e %T %z %Y", "%a, %d %B %Y %I:%M:%S %p %z", "%a %F %T%z", "%d.%m.%Y %T GMT%z"):
            assert read_time(moment.strftime(form), NOW, future=False) == moment


def test_relative_times_are_echoed(capsys):
    for text, ahead_s in {"-10 minutes": -600, "10 minutes ago": -600, "+1h30m": 5400, "in 2 hours": 7200}.items():
        before, found = datetime.now(UTC), time_of("--x", text, sign="+" if ahead_s > 0 else "-")
        assert before <= found - timedelta(seconds=ahead_s) <= datetime.now(UTC)
        assert capsys.readouterr().err == f"--x: understood as {found:%F %T} UTC\n"
    assert seconds_ago("--since", "1 day ago") == pytest.approx(seconds_ago("--since", "1d"), abs=60)


def test_durations():
    assert {text: typed_duration_s("x", text) for text in DURATIONS} == DURATIONS
    for text, message in {
        "1:30": "1h30min or 1min30s",
        "1M": "1min or 30d",
        "1y6m": "x",
        "P1M": "x",
        "1,5h": "x",
    }.items():
        with pytest.raises(ConfigError, match=message):
            typed_duration_s("x", text)


def test_durations_are_stored_as_every_release_reads_them():
    given = {"ttl": "1m", "maximum_lag_on_failover": "1M", "backup": {"keep": "2 weeks"}}
    assert convert(given).document == {"ttl": "1min", "maximum_lag_on_failover": "1MB", "backup": {"keep": "14d"}}
    assert typed("apply_delay", "1 hour") == "1h"
    assert "write 1h" in problem_of({"apply_delay": "1 hour", "nofailover": True})


def test_schedules():
    assert {text: convert({"backup": {"full": text}}).document["backup"]["full"] for text in SCHEDULES} == SCHEDULES
    assert schedule("", "thu 00:01,12:00").offsets_s == (60, 43200)
    for text in ("0 1 1 * *", "* * * * *", "60 1 * * *", "daily 01:00:30", "daily 01:00 CET", "every 7h", "daily"):
        converted = convert({"backup": {"full": text}})
        assert (len(problems(converted.document)), "cannot be used" in converted.notes[0]) == (1, True), text


def test_several_times_of_day_wait_for_format_3():
    command = SetConfig(state().config.version, {"backup": {"full": "daily 00:00,12:00"}})
    assert "state format 3" in apply(replace(state(), format=2), command).refused
    assert not apply(replace(state(), format=3), command).refused


def test_damaged_input_is_read_or_refused():
    draw = random.Random(2)
    for text in [*(each for each in TIMES if each[-1].isdigit() and "T" not in each[1:]), *DURATIONS, *SCHEDULES] * 15:
        at = draw.randrange(len(text))
        damaged = text[:at] + draw.choice([*"09:-+/*,. \0²", "9" * 30]) + text[at + draw.randrange(2) :]
        converted = convert({"backup": {"full": damaged}})
        assert converted.document["backup"]["full"] == damaged or not problems(converted.document)
        with suppress(ConfigError):
            assert typed_duration_s("x", damaged) >= 0
        with suppress(InputError):
            assert text not in TIMES or read_time(damaged, NOW, future=False).tzinfo is not None
