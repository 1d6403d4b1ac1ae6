"""Start PostgreSQL with the settings of its last successful start when it does not start with the current ones.

Some settings fail only at a start: `huge_pages`, a missing library, a missing log directory. The old settings are used
for the start alone. Afterwards the current ones are put back and reloaded, so only those that need a restart lag.
"""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import asdict, field
from pathlib import Path

from appliance.cluster.json_values import from_json
from appliance.frozen import frozen, replace
from appliance.postgres.config.auto_conf import AUTO_CONF, OVERRULED, split_lines
from appliance.postgres.config.include import MAIN_FILE
from appliance.postgres.util.files import read_text, replace_content, write_if_changed

LAST_START_FILE = "last_start.json"
_FAILURES_BEFORE_FALLBACK = 2
_ALWAYS_CURRENT = frozenset(
    {
        "archive_cleanup_command", "archive_command", "archive_library", "data_directory",
        "default_transaction_read_only", "hot_standby_feedback", "idle_replication_slot_timeout",
        "max_slot_wal_keep_size", "recovery_min_apply_delay", "summarize_wal", "synchronized_standby_slots",
        "synchronous_commit", "wal_keep_size", "wal_summary_keep_time",
    }
)  # fmt: skip
"""A fallback leaves these as they are now. The last start may be months old, and a moment under an outdated value does
lasting harm: with `archive_command = 'true'`, for example, all waiting WAL would count as archived."""


@frozen
class _Inputs:
    parameters: Mapping[str, str]
    files: Mapping[str, str]
    """The operator's own files in the data directory, by name."""

    @classmethod
    def read(cls, data_dir: Path, parameters: Mapping[str, str]) -> "_Inputs":
        return cls(dict(parameters), {name: read_text(data_dir / name) or "" for name in (MAIN_FILE, AUTO_CONF)})

    @property
    def digest(self) -> str:
        return hashlib.sha256(json.dumps(asdict(self), sort_keys=True).encode()).hexdigest()

    def updated_from(self, current: "_Inputs") -> "_Inputs":
        """Return these inputs with the current values of the parameters that never fall back."""
        old = {name: value for name, value in self.parameters.items() if name.lower() not in _ALWAYS_CURRENT}
        new = {name: value for name, value in current.parameters.items() if name.lower() in _ALWAYS_CURRENT}
        files = {name: _updated_file(self.files.get(name, text), text) for name, text in current.files.items()}
        return _Inputs(old | new, files)


def _updated_file(old: str, current: str) -> str:
    outdated, others = split_lines(old, _ALWAYS_CURRENT)
    wanted, _ = split_lines(current, _ALWAYS_CURRENT)
    if outdated == wanted:
        return old
    return "\n".join((*wanted, *others))  # first, because the appliance's include must stay the last line


@frozen
class _Record:
    good: _Inputs | None = None
    rejected: str = ""
    """Digest of the inputs with which PostgreSQL failed to start."""
    error: str = ""
    displaced: Mapping[str, str] = field(default_factory=dict)
    """Current content of the files that are replaced for a start. Stored first, so that a crash loses nothing."""


class LastGood:
    """Used by the control loop only. Methods raise OSError."""

    def __init__(self, path: Path, data_dir: Path) -> None:
        self._path = path
        self._data_dir = data_dir
        self._record = self._load()
        self._starting: _Inputs | None = None
        self._errors: tuple[str, ...] = ()
        """The distinct errors of the consecutive failed starts."""
        self._current_error = ""
        self.parameters: Mapping[str, str] | None = None
        """Parameters to render instead of the current ones until the start has finished; None for no fallback."""
        self.start_digest = ""
        """Identifies the settings that were chosen for the last start."""
        self.fallback_error = ""
        """Why the running server did not start with the current settings; empty if it did, or they have changed."""

    def _load(self) -> _Record:
        try:
            record: _Record = from_json(_Record, json.loads(self._path.read_bytes()))
        except (OSError, ValueError):  # without it there is just no fallback
            return _Record()
        return record

    def _store(self, record: _Record) -> None:
        if record != self._record:
            write_if_changed(self._path, json.dumps(asdict(record)))
            self._record = record

    def before_start(self, parameters: Mapping[str, str], failures: int, error: str) -> None:
        """Choose the settings for a start that follows `failures` failed ones, the last with `error`."""
        self.put_back()
        self._starting = current = _Inputs.read(self._data_dir, parameters)
        self.start_digest = current.digest
        good = self._record.good
        if good is None or failures < _FAILURES_BEFORE_FALLBACK:
            self._errors = ()
            return
        good = good.updated_from(current)
        self._errors = tuple(dict.fromkeys((*self._errors, error)))
        mixes = (replace(current, parameters=good.parameters), replace(current, files=good.files), good)
        cycle = [*{mix.digest: mix for mix in mixes if mix != current}.values(), current]
        rounds, position = divmod(failures - _FAILURES_BEFORE_FALLBACK, len(cycle))
        if position == 0:
            self._current_error = error
        # If all settings fail alike, they are not the cause.
        if (chosen := cycle[position]) is current or (rounds and len(self._errors) == 1):
            return
        self._starting, self.parameters = None, chosen.parameters
        self.start_digest = chosen.digest
        displaced = {name: text for name, text in current.files.items() if text != chosen.files[name]}
        self._store(replace(self._record, rejected=current.digest, error=self._current_error, displaced=displaced))
        for name, text in displaced.items():
            replace_content(self._data_dir / name, text, good.files[name])

    def started(self) -> None:
        """Call when PostgreSQL has answered for the first time since its start."""
        starting, self._starting = self._starting, None
        self.put_back()
        if starting is not None:
            self._store(_Record(good=starting))

    def put_back(self) -> None:
        """End a fallback. A file that was edited meanwhile keeps that edit; its earlier content is saved beside it."""
        self.parameters, record = None, self._record
        for name, text in record.displaced.items() if record.good is not None else ():
            assert record.good is not None
            file = self._data_dir / name
            present = read_text(file) or ""
            old = record.good.files.get(name, text)
            written = (_updated_file(old, text), old)  # the latter by a release up to 0.5.0
            # The appliance itself may have commented out a line since.
            unedited = present.replace(OVERRULED, "") in {each.replace(OVERRULED, "") for each in written}
            if present != text and not (unedited and replace_content(file, present, text)):
                write_if_changed(file.with_name(f"{name}.rejected"), text)
        self._store(replace(record, displaced={}))

    def observe(self, parameters: Mapping[str, str], *, all_in_force: bool) -> None:
        """Update `fallback_error` for a running server; adopt its settings if no start has been recorded yet."""
        record = self._record
        if record.good is not None and not record.rejected:
            self.fallback_error = ""
            return
        current = _Inputs.read(self._data_dir, parameters)
        self.fallback_error = (
            (record.error or "see `appliance logs --postgres`") if current.digest == record.rejected else ""
        )
        if record.good is None and all_in_force:
            self._store(_Record(good=current))
