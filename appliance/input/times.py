"""Read a point in time as people, `date`, the journal and PostgreSQL write it.

A time selects the data of a restore, so nothing is guessed. That rules out dateutil's parser, which fills in missing
fields, ignores a wrong weekday and picks one reading of 01/02/2026.
"""

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo, available_timezones

from appliance.input.limits import InputError

_LONGEST = 100
EARLIEST = datetime(1971, 1, 1, tzinfo=UTC)
TIME_RANGE = "a time must be after 1970, and at most 100 years from now"
_CLOCK = re.compile(
    r"(?:^| |(?<=\d)T)(?:AT )?(?P<hour>\d\d?)(?::(?P<minute>\d\d)(?::(?P<second>\d\d(?:[.,]\d+)?))?|(?= ?[AP]M\b))"
    r"(?!\d)(?: ?(?P<half>[AP]M)\b)?"
)
_ZONE = re.compile(
    r"(?P<prefix>UTC|GMT)?(?P<sign>[-+])(?P<hours>\d\d?)(?P<minutes>:?[0-5]\d)?(?: [A-Z]{3,5}| \([A-Z ]+\))?"
    r"|(?P<name>[A-Z][A-Z0-9_/+-]*)|"
)
_WEEKDAYS = ("MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY", "SUNDAY")
_RELATIVE_DAYS = {"YESTERDAY": -1, "TODAY": 0, "TOMORROW": 1}
_NAMED_MONTHS = ("%b %d %Y", "%B %d %Y", "%d %b %Y", "%d %B %Y")
_DATES = ("%Y-%m-%d", "%Y/%m/%d", "%d.%m.%Y", "%d/%m/%Y", "%m/%d/%Y", "%d-%b-%Y", *_NAMED_MONTHS)


def is_possible(moment: datetime) -> bool:
    return EARLIEST <= moment <= datetime.now(UTC) + timedelta(days=36500)


def read_time(text: str, now: datetime, *, future: bool) -> datetime:
    """Return the time with its UTC offset. Raises InputError, whose message continues a sentence about the text.

    Without a date or a year, it is the next such time if `future` is set, and otherwise the last one.
    """
    written = " ".join(text.upper().split())
    try:
        readings = _readings(written, now, future) if len(written) <= _LONGEST else []
        distinct = {each.replace(tzinfo=_offset(each)) for each in readings}
    except InputError:
        raise
    except (ValueError, OverflowError):
        distinct = set()
    if not distinct:
        examples = f"2027-01-31T02:00+01:00, '2027-01-31 02:00 UTC' or {'+' if future else '-'}2h"
        raise InputError(f"is not a valid time; use for example {examples}")
    if len(distinct) > 1:
        raise InputError(f"is ambiguous; write {' or '.join(map(_shown, sorted(distinct)))}")
    return distinct.pop()


def _readings(written: str, now: datetime, future: bool) -> list[datetime]:
    if re.fullmatch(r"@\d{1,11}(\.\d+)?", written):
        return [datetime.fromtimestamp(float(written[1:]), UTC)]
    with suppress(ValueError):
        iso = datetime.fromisoformat(re.sub(r" (?=[-+])", "", re.sub(r" ?(UTC|GMT|Z)$", "Z", written)))
        if iso.tzinfo is not None:
            return [iso]
    if (found := _CLOCK.search(written)) is None:
        day, clock, rest = written, time(), ""
    else:
        day, clock, rest = written[: found.start()], _clock(found), written[found.end() :]
    if year := re.search(r" \d{4}(?= |$)", rest):  # `date` prints the year after the time
        day, rest = day + year[0], rest.replace(year[0], "", 1)
    if not written or (zone := _ZONE.fullmatch(rest.strip())) is None:
        return []
    # The zone decides which day "today" is, and the day decides which offset the zone has. None is this host's zone.
    zones = _zones(zone)
    clocks = {now.astimezone(each).replace(tzinfo=None, fold=0) for each in zones or [None]}
    times = sorted({local for present in clocks for local in _local_times(day, clock, present, future)})
    if times and not zone[0]:
        here = [each.astimezone() for each in times]
        examples = [f"{_shown(each)}Z" for each in times] + [_shown(each) for each in here if each.utcoffset()]
        raise InputError(f"has no time zone; use for example {' or '.join(examples)}")
    return [
        local.replace(tzinfo=each, fold=fold)
        for local in times
        for each in zones or _abbreviated(zone["name"], local)
        for fold in (0, 1)
    ]


def _clock(found: re.Match[str]) -> time:
    hour = int(found["hour"])
    if found["half"]:
        hour = datetime.strptime(f"{hour} {found['half']}", "%I %p").replace(tzinfo=UTC).hour
    return time.fromisoformat(f"{hour:02}:{found['minute'] or '00'}:{found['second'] or '00'}")


def _local_times(day: str, clock: time, present: datetime, future: bool) -> list[datetime]:
    words = re.sub(r"(?<=\d)(ST|ND|RD|TH)\b|,", " ", day).split()
    weekday = next((n for n, name in enumerate(_WEEKDAYS) if words and words[0] in {name, name[:3]}), None)
    day, today = " ".join(words[weekday is not None :]), present.date()
    days = {today + timedelta(_RELATIVE_DAYS[day])} if day in _RELATIVE_DAYS else _dates(day, _DATES)
    if not days:
        if day:
            around = {each for step in (-1, 0, 1) for each in _dates(f"{day} {today.year + step}", _NAMED_MONTHS)}
        else:
            around = {each for n in range(-7, 8) if weekday in {(each := today + timedelta(n)).weekday(), None}}
        fitting = sorted(each for each in around if (datetime.combine(each, clock) > present) == future)
        days = set(fitting[:1] if future else fitting[-1:])
    times = [datetime.combine(each, clock) for each in days if weekday in {None, each.weekday()}]
    if days and not times:
        raise InputError(f"has the wrong weekday: {min(days):%Y-%m-%d is a %A}")
    return times


def _dates(text: str, formats: tuple[str, ...]) -> set[date]:
    with suppress(ValueError):
        return {date.fromisoformat(text)}
    found = set()
    for each in formats:
        with suppress(ValueError):
            found.add(datetime.strptime(text, each).replace(tzinfo=UTC).date())
    return found


def _zones(zone: re.Match[str]) -> set[tzinfo]:
    """Return the zones of an offset or a place, and none for an abbreviation or an unknown name."""
    if zone["sign"]:
        minutes = zone["minutes"] or ":00"
        offset = int(f"{zone['sign']}1") * timedelta(hours=int(zone["hours"]), minutes=int(minutes[-2:]))
        # POSIX and PostgreSQL read UTC+1 as west of Greenwich, and people as east. JavaScript prints GMT+0100.
        return {timezone(offset), timezone(-offset if zone["prefix"] and ":" in minutes else offset)}
    if (name := zone["name"]) in {None, "Z", "UT", "UTC", "GMT"}:
        return {UTC}
    return {ZoneInfo(key) for key in available_timezones() if "/" in key and key.upper() == name}


def _abbreviated(name: str, local: datetime) -> set[tzinfo]:
    """Return the offsets of an abbreviation that this host's own zone uses at that time, as in the output of `date`.

    Any other is refused: several zones share CST, and people also write CET for the summer time of that zone.
    """
    here = [local.replace(fold=fold).astimezone() for fold in (0, 1)]
    if offsets := {_offset(each) for each in here if each.tzname() == name}:
        return offsets
    raise InputError(
        "has an unknown time zone, or an abbreviation that this host does not use at that time; "
        "use an offset such as +01:00, or a name such as Europe/Berlin"
    )


def _offset(moment: datetime) -> tzinfo:
    return timezone(moment.utcoffset() or timedelta())


def _shown(moment: datetime) -> str:
    return moment.isoformat(timespec="auto" if moment.second or moment.microsecond else "minutes")
