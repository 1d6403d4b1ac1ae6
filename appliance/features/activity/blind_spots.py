"""Say in `doctor` which findings cannot be checked on this member, and how to correct that."""

from collections.abc import Iterator

from appliance.cluster.activity.policy import ActivityPolicy
from appliance.features.activity.rules.sample import Logging
from appliance.ha.model.observation import Alert
from appliance.status.current import CurrentStatus

CHECK = "activity.checkable"
_READABLE = frozenset({"stderr", "csvlog", "jsonlog"})
_UNSEEN = "failing requests are not noticed"


def _spot(effect: str, cause: str, setting: str) -> Alert:
    return Alert(CHECK, f"{effect}: {cause}", f"run `appliance config set {setting}`")


def blind_spots(logging: Logging, log_problem: str, policy: ActivityPolicy) -> Iterator[Alert]:
    if not logging.tracks_activities:
        effect = "busy sessions and old transactions are not noticed"
        yield _spot(effect, "track_activities is off", "postgresql.parameters.track_activities=on")
    if policy.failed_transactions_share is None:
        return
    if not logging.tracks_counts:
        yield _spot(_UNSEEN, "track_counts is off", "postgresql.parameters.track_counts=on")
    if logging.min_messages in {"log", "fatal", "panic"}:
        cause = f"log_min_messages is {logging.min_messages}"
        yield _spot(_UNSEEN, cause, "postgresql.parameters.log_min_messages=warning")
    if logging.overrides:
        cause = f"a database or a role has its own {logging.overrides}"
        hint = r"find it with \drds in psql, and remove it with ALTER DATABASE or ALTER ROLE ... RESET"
        yield Alert(CHECK, f"some {_UNSEEN}: {cause}", hint)
    destinations = {each.strip(' "') for each in logging.destination.lower().split(",")}
    if not destinations & _READABLE:
        cause = f"log_destination is '{logging.destination}'"
        with_stderr = ",".join(sorted(destinations - {""} | {"stderr"}))
        yield _spot(_UNSEEN, cause, f"postgresql.parameters.log_destination={with_stderr}")
    elif log_problem:
        yield Alert(CHECK, f"{_UNSEEN}: {log_problem}", "make PostgreSQL's log a file that the node's user can read")
    else:
        is_structured = logging.has_collector and bool(destinations & {"csvlog", "jsonlog"})
        yield from _format_spots(logging, is_structured=is_structured)


def _format_spots(logging: Logging, *, is_structured: bool) -> Iterator[Alert]:
    if not logging.is_english:
        # A timeout shares its SQLSTATE with a client's own cancel, and a lock timeout with NOWAIT.
        has_states = is_structured or "e" in logging.escapes or logging.verbosity == "verbose"
        effect = "timeouts and refused logins may not be noticed" if has_states else _UNSEEN
        yield _spot(effect, f"lc_messages is {logging.language}", "postgresql.parameters.lc_messages=C")
    if not is_structured and not logging.escapes & {"d", "p", "c"}:
        effect = "the database of failing requests may stay unknown"
        setting = "'postgresql.parameters.log_line_prefix=%m [%p] %q%u@%d '"
        yield _spot(effect, "log_line_prefix has neither %d nor %p", setting)


def checks(status: CurrentStatus) -> Iterator[tuple[str, bool, str, str]]:
    load = status.snapshot.report.load
    if load is None:
        return
    for spot in load.blind_spots:
        yield CHECK, False, spot.message, spot.hint
    if not load.blind_spots:
        detail = "PostgreSQL's log and statistics show what the application findings need"
        yield CHECK, True, detail, "run `appliance doctor` again after a change of the logging settings"
