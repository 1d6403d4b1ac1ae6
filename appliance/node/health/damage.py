"""Notice damaged pages that PostgreSQL has met, and remember them: a crash resets its counters."""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from appliance.cluster.integrity.values import NAME_A_SOURCE
from appliance.cluster.state import ClusterState
from appliance.frozen import replace
from appliance.ha.model.damage import NOTICED
from appliance.ha.model.health import Fault, Health
from appliance.node.health.server_log import CORRUPT_STATES, ServerLog, entries
from appliance.postgres.util.files import read_text, write_atomically
from appliance.words import counted

_CORRUPTION = re.compile(
    r"invalid page in block \d+ of relation [\w/\"]+|could not read blocks? [\d.]+ in file [\w/.\"]+: (read only|Input)"
    r"|index \".{1,63}\" contains (unexpected zero|corrupted) page|compressed \w* ?data is corrupt"
    r"|found (xmin|xmax|multixact) \d+ from before rel\w+|failed to re-find parent key|corrupted (page|line) pointer"
    r"|right sibling's left-link doesn't match|unexpected chunk (number|size)|could not access status of transaction"
)
"""For a log whose lines have no SQLSTATE."""
_INVALID = re.compile(r"\d+ (checksum failures|invalid page)")
_ABSENT = re.compile(r"\d+ (could not read block|index .* unexpected zero page)")


def forget_pages(state_dir: Path, *, repaired: bool) -> None:
    """Forget the errors about pages so far, after `verify` or `repair` has found this member sound."""
    record = read_text(state_dir / "damage")
    if record is None or _INVALID.match(record) or (repaired and _ABSENT.match(record)):
        (state_dir / "damage.cleared").touch()
        (state_dir / "damage").unlink(missing_ok=True)


def cleared_s(state_dir: Path) -> float:
    with suppress(OSError):
        return (state_dir / "damage.cleared").stat().st_mtime
    return 0.0


def with_known_damage(health: Health, state: ClusterState, member: str) -> Health:
    """Replace what PostgreSQL has noticed with what a scan has found (R29)."""
    if member not in state.integrity.unfit:
        return health
    files, subject = state.integrity.files_of(member), f"damage {member}"
    files = tuple(file for file in files if file.proven) or files
    where = ", ".join(dict.fromkeys(file.relation or file.path for file in files[:3])) + ", ..." * (len(files) > 3)
    message = (
        f"has {counted(sum(file.pages for file in files), 'damaged page')} in {where}" if files else "has damaged pages"
    )
    fault = Fault("data.damaged", subject, message, f"check its storage, and run `appliance repair {member}`")
    if not state.integrity.members[member].proven:
        fault = replace(fault, message=f"differs from another member in {where}", hint=NAME_A_SOURCE)
    return replace(health, faults=(fault, *(each for each in health.faults if each.subject != subject)))


class Damage:
    def __init__(self, member: str, record: Path, data_dir: Path, log_file: Path) -> None:
        self._member, self._record, self._data_dir, self._log_file = member, record, data_dir, log_file
        self._log = ServerLog(data_dir, log_file)
        self._directory = ""
        self._prefix: str | None = None

    def faults(self, checksum_failures: Sequence[str], prefix: str | None) -> list[Fault]:
        """`checksum_failures`: the databases that count some. The record ends with its data directory.

        `prefix`: log_line_prefix, if the server has just told it.
        """
        unchanged_prefix, self._prefix = prefix if prefix == self._prefix else None, prefix
        directory = str(self._data_dir.stat().st_ino)
        if directory != self._directory:  # the log so far may be about the previous one
            self._directory, self._log = directory, ServerLog(self._data_dir, self._log_file)
        logged = next(iter([each for news in self._log.news() for each in corruption_in(*news, unchanged_prefix)]), "")
        recorded_for, _, evidence = (read_text(self._record) or "").partition(" ")
        if recorded_for != directory:
            self._record.unlink(missing_ok=True)
            evidence = f"checksum failures in {', '.join(checksum_failures)}" if checksum_failures else logged
            if evidence:
                with suppress(OSError):
                    write_atomically(self._record, f"{directory} {evidence}")
        hint = (
            f"check its storage, and run `appliance verify`; if that finds nothing, run"
            f" `appliance reinit {self._member}` on a standby, or repair the object and delete {self._record}"
        )
        fault = Fault("data.damaged", f"damage {self._member}", f"{NOTICED} ({evidence})", hint, from_log=True)
        return [fault] if evidence else []


def corruption_in(log: str, form: str, prefix: str | None = None) -> Iterator[str]:
    """Describe each corruption error. Statements and values that only quote one do not count."""
    has_errors = "ERROR" in log or "FATAL" in log or "PANIC" in log
    for level, state, message in entries(log, form, prefix) if has_errors else ():
        known = _CORRUPTION.match(message)
        if level in {"ERROR", "FATAL", "PANIC"} and (known or state in CORRUPT_STATES):
            yield known[0] if known else f"SQLSTATE {state} in the log"
