"""Decide which preloaded modules a start of PostgreSQL leaves out after failed starts (decision 0094).

A server without a module has lost a protection. So a module is left out only when nothing else differs from a start
that has failed with it.
"""

import re
from collections import deque

from appliance.frozen import frozen, replace
from appliance.ha.model.observation import FailedStart
from appliance.postgres.config.modules import COMMIT_WAIT, SESSIONS

_OMISSIONS = (frozenset({SESSIONS}), frozenset({COMMIT_WAIT}), frozenset({SESSIONS, COMMIT_WAIT}))
_FAILURES_BEFORE_BLAME = 2
_REMEMBERED = 100
"""Failed starts. A cleared module is tried again when they are forgotten, because two causes can have one error."""
_CAUSED_BY_THE_HOST = re.compile(r"could not create any .* sockets|No space left on device|lock file .*already exists")
"""Such a cause often ends within a few starts. A module that is left out just then would be lost for nothing."""


@frozen
class _Start:
    inputs: object
    omitted: frozenset[str]
    failures_before: int
    error: str = ""


class ModuleBlame:
    def __init__(self) -> None:
        self._failed = deque[_Start](maxlen=_REMEMBERED)
        self._last: _Start | None = None

    def before_start(self, inputs: object, failed: FailedStart | None, *, disk_is_full: bool = False) -> frozenset[str]:
        """Return the modules to leave out. `inputs` is equal for starts that differ in nothing but their modules."""
        failures = 0 if failed is None else failed.in_a_row
        if failures <= 1:
            self._failed.clear()
        if failed is not None and self._last is not None and failures == self._last.failures_before + 1:
            without_numbers = re.sub(r"\d+", "", failed.error)  # such as process IDs
            could_not_log = disk_is_full and not failed.error
            if not could_not_log and not _CAUSED_BY_THE_HOST.search(failed.error):
                self._failed.append(replace(self._last, error=without_numbers))
        omitted = _next_omission([start for start in self._failed if start.inputs == inputs])
        self._last = _Start(inputs, omitted, failures)
        return omitted


def _next_omission(failed: list[_Start]) -> frozenset[str]:
    """Choose from the failed starts with the same inputs, oldest first."""
    complete = [index for index, start in enumerate(failed) if not start.omitted]
    if len(complete) < _FAILURES_BEFORE_BLAME:
        return frozenset()
    last = complete[-1]
    just_tried = {start.omitted for start in failed[last:]}
    # If the error was the same without a module, the cause is elsewhere, and it may end at any moment.
    cleared = {start.omitted for start in failed if start.error == failed[last].error}
    return next((each for each in _OMISSIONS if each not in just_tried | cleared), frozenset())
