"""The section `backup` of the cluster configuration."""

import re
from collections.abc import Iterator, Mapping

from appliance.cluster import config_parsers as read
from appliance.cluster.config_parsers import ConfigError, LaterValues, Setting
from appliance.frozen import frozen

DAY_S = 86400
ARCHIVE_PARAMETERS = frozenset({"archive_mode", "archive_command", "archive_library", "archive_timeout"})
"""The appliance sets these while backups are enabled."""
DEFAULT_SCHEDULES = {
    "backup.full": "sun 01:00",
    "backup.incremental": "daily 01:00",
    "backup.drill": "sat 03:00",
    "backup.verify": "off",
    "integrity.verify": "wed 03:00",
}

_WEEK_S = 7 * DAY_S
_DAYS = ("thu", "fri", "sat", "sun", "mon", "tue", "wed")
"""Unix time starts on a Thursday."""
_CLOCK = r"([01]?[0-9]|2[0-3]):([0-5][0-9])"
_TIME_OF_DAY = re.compile(rf"([a-z,]+) +{_CLOCK}(?:,{_CLOCK})*")
_MOST_KEPT_DAYS = 36500
_LONGEST_ARCHIVE_TIMEOUT_S = DAY_S


@frozen
class Schedule:
    offsets_s: tuple[int, ...] = ()
    """ascending times within the week of Unix time; empty: never"""

    def last_s(self, now_s: float) -> float:
        """Return the latest due time up to `now_s`, or 0 if the schedule is off."""
        return max((now_s // 1 - (now_s // 1 - offset) % _WEEK_S for offset in self.offsets_s), default=0.0)

    def next_s(self, now_s: float) -> float | None:
        return min((now_s // 1 + _WEEK_S - (now_s // 1 - offset) % _WEEK_S for offset in self.offsets_s), default=None)


def schedule(key: str, value: object) -> Schedule:
    """Parse `off`, `hourly`, `daily 01:00` or `mon,thu 01:00,13:00`. Times are UTC."""
    text = value.strip().lower() if isinstance(value, str) else "off" if value is False else ""
    if text == "off":
        return Schedule()
    if text == "hourly":
        return Schedule(tuple(range(0, _WEEK_S, 3600)))
    found = _TIME_OF_DAY.fullmatch(re.sub(r", +", ",", text))
    days = set() if found is None else set(_DAYS) if found[1] == "daily" else set(found[1].split(","))
    if found is None or not days <= set(_DAYS):
        raise ConfigError(f"{key}: {value!r} is not a schedule; write 'daily 01:00', 'mon,thu 01:00', hourly or off")
    times_s = {int(hour) * 3600 + int(minute) * 60 for hour, minute in re.findall(_CLOCK, text)}
    return Schedule(tuple(sorted(_DAYS.index(day) * DAY_S + time_s for day in days for time_s in times_s)))


def _with_several_times(key: str, value: object) -> Iterator[str]:
    if "," in str(value).partition(":")[2]:
        yield key


SEVERAL_TIMES = (LaterValues(3, _with_several_times),)
"""A schedule with more than one time of day."""


def _days(key: str, value: object) -> int:
    days, rest_s = divmod(read.duration_s(key, value), DAY_S)
    if rest_s or not 1 <= days <= _MOST_KEPT_DAYS:
        raise ConfigError(f"{key}: {value!r} is not a whole number of days; write for example 14d")
    return int(days)


def _archive_timeout_s(key: str, value: object) -> int:
    seconds = read.duration_s(key, value)
    if seconds % 1 or not 1 <= seconds <= _LONGEST_ARCHIVE_TIMEOUT_S:
        raise ConfigError(f"{key}: {value!r} is not a whole number of seconds from 1s to 1d; write for example 60s")
    return int(seconds)


@frozen
class BackupPolicy:
    enabled: bool = False
    full: Schedule = schedule("", DEFAULT_SCHEDULES["backup.full"])
    incremental: Schedule = schedule("", DEFAULT_SCHEDULES["backup.incremental"])
    drill: Schedule = schedule("", DEFAULT_SCHEDULES["backup.drill"])
    keep_days: int = 14
    source: str = "primary"
    archive_timeout_s: int = 60
    when_full: str = "drop_wal"
    verify: Schedule = Schedule()
    second: bool = False
    second_keep_days: int = 14


SETTINGS: Mapping[str, Setting] = {
    "enabled": Setting("backup.enabled", read.flag, since_format=2),
    "full": Setting("backup.full", schedule, since_format=2, later=SEVERAL_TIMES),
    "incremental": Setting("backup.incremental", schedule, since_format=2, later=SEVERAL_TIMES),
    "drill": Setting("backup.drill", schedule, since_format=2, later=SEVERAL_TIMES),
    "verify": Setting("backup.verify", schedule, since_format=3),
    "keep": Setting("backup.keep_days", _days, since_format=2),
    "second": Setting("backup.second", read.flag, since_format=3),
    "second_keep": Setting("backup.second_keep_days", _days, since_format=3),
    "from": Setting("backup.source", read.choice("primary", "standby"), since_format=2),
    "archive_timeout": Setting("backup.archive_timeout_s", _archive_timeout_s, since_format=2),
    "when_full": Setting("backup.when_full", read.choice("drop_wal", "refuse_writes"), since_format=2),
}


def second_archiver(section: str, parameters: Mapping[str, str]) -> Iterator[str]:
    for name in sorted(ARCHIVE_PARAMETERS.intersection(map(str.lower, parameters))):
        yield f"{section}.{name}: is set by the appliance while backup.enabled is true; remove it"
