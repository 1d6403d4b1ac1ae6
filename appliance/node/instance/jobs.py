"""Track the one job that may work on the data directory, across restarts of the node process."""

from appliance.config.model import NodeConfig
from appliance.postgres.jobs import permission
from appliance.postgres.jobs.runner import Job
from appliance.postgres.jobs.specs import Spec

_NOT_ADOPTED = frozenset({"discard", "repair"})
"""These jobs lose nothing when they start again."""


class Jobs:
    """Used by the control loop only."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self._data_dir = config.postgresql.data_dir
        self._directory = config.state_dir / "job"
        self.current: Job | None = None
        self.clone_source = ""
        """The member that the last clone copied from."""
        self.error = ""
        """Why the last finished job failed."""

    def begin(self, spec: Spec) -> None:
        self._end_discard()
        self._track(Job.start(spec, self._directory))

    def launch(self, kind: str, module: str, spec: str) -> None:
        """Start a feature's job on the data directory."""
        self._end_discard()
        self._track(Job.launch(kind, module, spec, self._directory))

    def _track(self, job: Job) -> None:
        self.current = job
        if job.kind not in _NOT_ADOPTED:
            job.make_adoptable(self.clone_source, *self._places())

    def _places(self) -> tuple[str, ...]:
        return str(self._data_dir), str(self._config.postgresql.wal_dir)

    def _end_discard(self) -> None:
        if self.current is not None:  # a discard job, which need not finish before a clone
            self.current.kill()

    def kill_all(self) -> None:
        Job.kill_leftovers(self._directory)

    def fileno(self) -> int | None:
        return self.current.fileno() if self.current is not None else None

    def answer(self, refusal: str) -> None:
        permission.answer(self._directory, refusal)

    def finish(self, error: str) -> None:
        """Forget a job that has ended, except for its error."""
        self.error = error
        if self.current is not None:
            self.current.forget()
        self.current = None

    def abandon(self) -> None:
        """Kill the job. It stays the current one until it has exited."""
        if self.current is not None:
            self.current.kill()
            if not self.current.poll().running:
                self.current = None

    def adopt(self) -> bool:
        """Take over the job of an earlier node process. Return whether one is still running."""
        job = Job.adopt(self._directory)
        if job is None:
            return False
        if job.label[1:] != self._places():
            job.kill()
            return False
        self.current = job
        self.clone_source = str(job.label[0])
        return job.poll().running
