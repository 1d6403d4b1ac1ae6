"""All faults and operations of the campaign, by name and by group."""

from collections.abc import Iterable, Sequence

from tests.chaos import failovers, foreign, health, manual, reverts, unfit  # noqa: F401  # they register their scenarios
from tests.chaos.faults import FAULTS, OPERATIONS
from tests.chaos.operations import ROUTINES
from tests.chaos.repository import BACKUP_FAULTS, LEFT_OUT
from tests.chaos.scenarios import SCENARIOS
from tests.chaos.schedule import FaultKind
from tests.chaos.tolerance import HOST_LOSS

FUNCTIONS = {
    kind.name: function for kind, function in (FAULTS | OPERATIONS | ROUTINES | SCENARIOS | BACKUP_FAULTS).items()
}
GROUPS = {
    "machine": list(FAULTS),
    "operations": [*OPERATIONS, *ROUTINES],
    "scenarios": [HOST_LOSS, *sorted(SCENARIOS, key=lambda kind: kind.name)],  # independent of the order of imports
    "failovers": [kind for kind in SCENARIOS if kind.name in failovers.NAMES],
    "backups": list(BACKUP_FAULTS),
}


def option_name(kind: FaultKind) -> str:
    """Return the name in a form that needs no quotes in a shell."""
    return kind.name.lower().replace(" ", "-")


def usable(kinds: Iterable[FaultKind], *, backups: bool) -> list[FaultKind]:
    return [kind for kind in kinds if (kind.name not in LEFT_OUT if backups else kind not in BACKUP_FAULTS)]


def select(names: Sequence[str], mode: str, *, backups: bool = False) -> list[FaultKind]:
    """Resolve names of faults and groups. Raise ValueError for an unknown one, or one that the mode excludes."""
    known = {option_name(kind): kind for kinds in GROUPS.values() for kind in kinds}
    chosen = []
    for name in names:
        if name == "backups" and not backups:
            raise ValueError(f"{name!r} needs --backups")
        if name in GROUPS:
            chosen += [kind for kind in usable(GROUPS[name], backups=backups) if kind.applies(mode)]
        elif (kind := known.get(name.lower().replace(" ", "-"))) is None:
            raise ValueError(f"unknown fault {name!r}; --list shows the names")
        elif not kind.applies(mode):
            raise ValueError(f"{name!r} needs synchronous replication; choose another --mode")
        elif not usable([kind], backups=backups):
            why = f"cannot run with --backups: {LEFT_OUT[kind.name]}" if backups else "needs --backups"
            raise ValueError(f"{name!r} {why}")
        else:
            chosen.append(kind)
    return chosen
