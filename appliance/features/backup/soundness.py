"""Select backups by their known damage, and describe it. No I/O."""

from collections.abc import Iterable, Sequence

from appliance.cluster.backup.values import Backup, Damage

FOREIGN = "another server, such as a clone of the primary, has archived its own WAL under this name"


def sound(backups: Iterable[Backup], damage: Iterable[Damage]) -> list[Backup]:
    damaged = {each.name for each in damage}
    return [backup for backup in backups if backup.label not in damaged]


def unreplaced(backups: Sequence[Backup], damage: Iterable[Damage]) -> Damage | None:
    """Return the damage of the newest backup of the listed history."""
    newest = next((backup.label for backup in reversed(backups) if not backup.abandoned), "")
    return next((each for each in damage if each.name == newest), None)


def damage_in_words(damage: Damage) -> str:
    return f"{'WAL segment' if damage.kind == 'wal' else 'backup'} {damage.name} is damaged: {damage.detail}"


def remedy(damage: Damage) -> str:
    first = (
        "check the repository's storage"
        if damage.kind in {"files", "wal"}
        else "repair the database or switch over to a sound member"
    )
    return f"{first}, then run `appliance backup now --full`"


def override(damage: Damage) -> str:
    return f"{damage_in_words(damage)}; `restore` and `bootstrap` try it with --backup {damage.name} --allow-damage"
