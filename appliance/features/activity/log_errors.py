"""Count the errors in PostgreSQL's log by database."""

import math
import re
from collections import Counter

from appliance.features.activity.rules.sample import Errors
from appliance.node.health.server_log import READ_LIMIT_BYTES, ServerLog

_FORMATS = {
    "stderr": ("ERROR:  ", re.compile(r"(?:@|db=)([^\s,]+)")),
    "csvlog": (",ERROR,", re.compile(r'^[^,]*,"[^"]*","([^"]*)"')),
    "jsonlog": ('"error_severity":"ERROR"', re.compile(r'"dbname":"([^"]*)"')),
}
"""The mark of an error, and the place of the database before it. A log_line_prefix may have none."""
_PREFIX_LIMIT = 500
_FLOOD = 500
_TIMEOUT = "canceling statement due to statement timeout"


def count_errors(log: ServerLog) -> Errors:
    """Count those since the last call. Of a flood only the end is read, so its size is unknown.

    Each format of the log has all errors.
    """
    by_format = dict[str, Errors]()
    for text, form in log.news():
        mark, place = _FORMATS.get(form, _FORMATS["stderr"])
        errors = by_format.setdefault(form, Errors({}, {}))
        databases = Counter[str]()
        for line in (line for line in text.split("\n") if mark in line):
            found = place.search(line.partition(mark)[0][:_PREFIX_LIMIT])
            databases[name := found[1] if found else ""] += 1
            if _TIMEOUT in line:
                errors.timeouts[name] = errors.timeouts.get(name, 0) + 1
        is_cut = len(text) > 0.9 * READ_LIMIT_BYTES
        for name, count in databases.items():
            errors.all[name] = errors.all.get(name, 0) + (math.inf if is_cut and count >= _FLOOD else count)
    return max(by_format.values(), key=lambda each: sum(each.all.values()), default=Errors({}, {}))
