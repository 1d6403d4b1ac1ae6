"""The section `backup` of the cluster configuration, and its schedules."""

from datetime import UTC, datetime, timedelta
from random import Random

import pytest

from appliance.cluster.backup.policy import BackupPolicy, Schedule, schedule
from appliance.cluster.config import read_policy
from appliance.cluster.config_parsers import ConfigError

WEEKDAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")


def policy(**settings):
    return read_policy({"backup": settings}).backup


def test_backups_are_off_by_default_and_every_setting_is_read():
    assert (read_policy({}).backup, read_policy({}).archives) == (BackupPolicy(enabled=False), False)
    assert read_policy({"backup": {"enabled": True}}).archives
    given = {"full": "thu 00:01", "incremental": "off", "drill": "thu 01:00", "keep": "48h", "from": "standby"}
    assert policy(**given, enabled=True, archive_timeout="2min", when_full="refuse_writes") == BackupPolicy(
        True, Schedule((60,)), Schedule(), Schedule((3600,)), 2, "standby", 120, "refuse_writes"
    )


@pytest.mark.parametrize(
    ("key", "value"),
    [
        *(("full", text) for text in ("", "daily", "01:00", "daily 24:00", "daily 1:5", "daily 01:60", "sunday 01:00")),
        *(("full", text) for text in ("mon, 01:00", "daily,mon 01:00", "0 1 * * *", "daily 01:00 CET", 60, True, [])),
        *(("keep", value) for value in ("0d", "36h", "-1d", 14, "40000d", "soon", float("nan"), float("inf"))),
        *(("archive_timeout", value) for value in (0, "500ms", "1.5s", "2d")),
        ("from", "replica"),
        ("when_full", "drop"),
        ("enabled", "maybe"),
        ("retention", "14d"),
    ],
    ids=str,
)
def test_a_bad_setting_is_named(key, value):
    with pytest.raises(ConfigError, match=f"backup.{key}"):
        policy(**{key: value})


@pytest.mark.parametrize("section", ["parameters", "parameters_primary", "parameters_standby"])
def test_a_second_archiver_is_refused_only_while_backups_are_enabled(section):
    own = {"postgresql": {section: {"archive_command": "cp %p /archive/%f"}}}
    assert not read_policy(own).backup.enabled
    with pytest.raises(ConfigError, match=f"postgresql.{section}.archive_command: is set by the appliance"):
        read_policy({**own, "backup": {"enabled": True}})


@pytest.mark.parametrize("value", ["off", " OFF ", False], ids=repr)
def test_a_schedule_that_is_off_is_never_due(value):
    """YAML reads a bare `off` as false."""
    assert (schedule("", value).last_s(1e9), schedule("", value).next_s(1e9)) == (0, None)


def test_due_times_agree_with_the_calendar():
    for seed in range(500):
        rng = Random(seed)
        days, hour, minute = rng.sample(WEEKDAYS, rng.randint(1, 7)), rng.randrange(24), rng.randrange(60)
        named = "daily" if len(days) == 7 else rng.choice((",", ", ")).join(days)
        text = rng.choice((str.upper, str.lower, str.title))(f" {named}  {hour:0{rng.randint(1, 2)}}:{minute:02}")
        day = datetime(2020, 1, 1, hour, minute, tzinfo=UTC) + timedelta(days=rng.randrange(30_000))
        now = day + timedelta(seconds=rng.choice((0, -0.25, 0.25, rng.uniform(-43_200, 43_200))))
        times = [t for t in (day + timedelta(days=n) for n in range(-9, 10)) if WEEKDAYS[t.weekday()] in days]
        if seed % 10 == 0:
            text, times = "hourly", [day.replace(minute=0) + timedelta(hours=n) for n in range(-14, 15)]
        found, now_s = schedule("", text), now.timestamp()
        assert found.last_s(now_s) == max(t for t in times if t <= now).timestamp(), (text, now)
        assert found.next_s(now_s) == min(t for t in times if t > now).timestamp(), (text, now)
