"""Choose the installed file of a C module for a start of PostgreSQL, after it has passed its trial."""

import math
import subprocess
import threading
from contextlib import suppress
from pathlib import Path

from appliance.ha.model.observation import FailedStart
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.config import modules
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError

_COPIES_NAME = "loaded"
_CHECK_S, _RETRY_S = 5.0, 300.0
_TRIAL_STEP_LIMIT_S = 60.0
_SLOW_TRIALS = 3
"""A trial that fails this many times in a row by running out of time has failed. Once, it may be the host's load."""


class PreloadedModule:
    """Used by the control loop only. No method raises, so the module cannot keep PostgreSQL down."""

    def __init__(self, name: str, state_dir: Path) -> None:
        self.name = name
        self._copies_dir = state_dir / _COPIES_NAME
        self.wanted = False
        self._problems: dict[str, str | None] = {"": ""}
        """The results of trials by fingerprint: empty if passed, None while running."""
        self._path: Path | None = None
        self._installed = self._missing = ""
        self._absent = False
        self._installed_revision = 0
        self._loaded: str | None = None
        """The fingerprint at the last start; None if another node process started the server."""
        self._checked_s = self._tried_s = -math.inf

    def environment(self, base: dict[str, str], binaries: Binaries, blamed_for: FailedStart | None) -> dict[str, str]:
        """Return the environment for a start, without the module if it is blamed for the last one.

        A start cannot wait for a running trial, so a load check stands in.
        """
        self._loaded = ""
        if not self.wanted or blamed_for is not None:
            return base
        self._inspect(binaries)
        if self._path is None or self._problems[self._installed]:
            return base
        path = self._path
        with suppress(OSError):  # the installed file protects commits as well, as long as it is not overwritten
            path = modules.private_copy(path, self._copies_dir)
        try:
            if modules.fingerprint(binaries, path) != self._installed:
                return base  # the installed file is being overwritten
        except OSError:
            return base
        if self._problems[self._installed] is None and _fails_to_load(binaries, path):
            return base  # the trial reports the cause
        self._loaded = self._installed
        return modules.preloaded(base, path)

    def check(self, binaries: Binaries, *, at_once: bool) -> None:
        """Notice a new build of the module or of PostgreSQL."""
        if self.wanted and (at_once or boottime_s() - self._checked_s > _CHECK_S):
            self._inspect(binaries)
        if self._loaded is None:
            self._loaded = self._installed

    @property
    def loaded_has_passed(self) -> bool | None:
        """Whether the file of the last start has passed its trial; None while that runs."""
        failure = self._problems[self._loaded or ""]
        return None if failure is None else not failure

    @property
    def problem(self) -> str:
        """Why the next start cannot load the module, although it is wanted."""
        return (self._missing or self._problems[self._installed] or "") if self.wanted else ""

    @property
    def is_absent(self) -> bool:
        return self.wanted and self._absent

    def _inspect(self, binaries: Binaries) -> None:
        """Identify the installed files. Start a trial if the build has not tested them, as after a minor update."""
        self._checked_s = boottime_s()
        self._path = None
        self._installed = ""
        self._installed_revision = 0
        self._missing = f"the {modules.TITLES[self.name]} is not installed"
        path = modules.find_module(self.name, binaries.major)
        self._absent = path is None
        if path is None:
            return
        try:
            key = modules.fingerprint(binaries, path)
            if key in modules.build_record(path):
                self._problems[key] = ""
            elif key not in self._problems or (self._problems[key] and self._checked_s - self._tried_s > _RETRY_S):
                threading.Thread(target=self._try, args=(binaries, path, key), name=self.name, daemon=True).start()
                self._problems.setdefault(key, None)
                self._tried_s = self._checked_s
        except (OSError, RuntimeError) as error:
            self._missing = f"the module cannot be checked: {error}"
        else:
            self._path = path
            self._installed = key
            self._installed_revision = modules.revision_of(path)
            self._missing = ""

    def _try(self, binaries: Binaries, path: Path, key: str) -> None:
        problem = ""
        if _fails_to_load(binaries, path):  # this takes milliseconds, so a bootstrap need not wait for the trial
            self._problems[key] = f"PostgreSQL cannot load {path}"
        for _ in range(_SLOW_TRIALS):
            began_s = boottime_s()
            problem = _trial_problem(binaries, path)
            if not problem or boottime_s() - began_s < _TRIAL_STEP_LIMIT_S:
                break
        self._problems[key] = problem


def _trial_problem(binaries: Binaries, path: Path) -> str:
    try:
        modules.check_works(binaries, path)
    except PostgresError as error:
        return f"{path} has failed its trial: {error}"
    return ""


def _fails_to_load(binaries: Binaries, path: Path) -> bool:
    """A check that is slow or cannot run says nothing about the module. The start itself then decides."""
    try:
        modules.check_loads(binaries, path)
    except OSError:
        return False
    except PostgresError as error:
        return not isinstance(error.__cause__, subprocess.TimeoutExpired)
    return False
