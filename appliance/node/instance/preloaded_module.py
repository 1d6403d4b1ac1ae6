"""Choose the installed file of a C module for a start of PostgreSQL after its trial, and observe the loaded one."""

import math
import subprocess
import threading
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from appliance.frozen import replace
from appliance.ha.model.commit_wait import CommitWait
from appliance.ha.model.observation import FailedStart, Pending
from appliance.ha.model.pooling.session_module import SessionModuleSeen
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.status_query import ServerStatus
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


class CommitWaitModule(PreloadedModule):
    """Observes whether the commit wait module is in force (R5b)."""

    def __init__(self, state_dir: Path) -> None:
        super().__init__(modules.COMMIT_WAIT, state_dir)
        self.seen: CommitWait | None = None
        self.pending: Mapping[str, Pending] = {}

    def forget_primary(self) -> None:
        self.seen = self.seen and replace(self.seen, epoch=0)

    def observe_files(self, binaries: Binaries) -> None:
        """While PostgreSQL does not answer, keep what is known of its last run, and check only the installation."""
        self.check(binaries, at_once=bool(self.problem))
        self.seen = replace(self.seen or CommitWait(), problem=self.problem)

    def observe(self, answer: ServerStatus, binaries: Binaries, epoch: int) -> None:
        """`epoch` is this member's as the elected primary, or 0."""
        parameters = {parameter.name for parameter in answer.fixed}
        loaded = modules.COMMIT_WAIT_PARAMETER in parameters
        has_read_lease = modules.READ_LEASE_PARAMETER in parameters
        self.check(binaries, at_once=not loaded)
        in_force = loaded and self.loaded_has_passed
        last_epoch = self.seen.epoch if self.seen is not None else 0
        protected_epoch = last_epoch if answer.in_recovery else epoch * bool(in_force)
        self.seen = CommitWait(in_force, protected_epoch, self.problem, has_read_lease)
        self.pending = {}
        if not self.wanted and loaded:
            self.pending = {"commit_wait": Pending("on", "off")}
        elif not self.wanted or self.problem:
            return
        elif in_force is False:
            self.pending = {"commit_wait": Pending("off", "on")}
        elif not has_read_lease and self._installed_revision >= modules.READ_LEASE_REVISION:
            self.pending = {"commit_wait": Pending("without the read lease", "on")}


class SessionModule(PreloadedModule):
    """Observes whether the session module is loaded, and what it reports."""

    def __init__(self, state_dir: Path) -> None:
        super().__init__(modules.SESSIONS, state_dir)
        self.seen: SessionModuleSeen | None = None
        self.pending: Mapping[str, Pending] = {}

    def observe(self, answer: ServerStatus, *, has_poolers: bool) -> None:
        """Read no file. Without poolers, no restart is asked for, and the module arrives with the next one."""
        loaded = answer.session_module[:1].isdecimal()
        revision = int(answer.session_module_revision) if answer.session_module_revision.isdecimal() else 1
        self.seen = SessionModuleSeen(loaded, self.problem, revision if loaded else 0)
        self.pending = {}
        if not has_poolers or not self.wanted or self.problem:
            return
        if not loaded:
            self.pending = {"pooled_sessions": Pending("off", "on")}
        elif revision < self._installed_revision:
            change = Pending(f"module revision {revision}", f"module revision {self._installed_revision}")
            self.pending = {"pooled_sessions": change}
