"""Name objects in a result, whose length is limited."""

from collections.abc import Iterable, Sequence

_SHOWN = 3


def some(names: Sequence[str]) -> str:
    return ", ".join(names[:_SHOWN]) + f" and {len(names) - _SHOWN} more" * (len(names) > _SHOWN)


def grouped(rows: Iterable[Sequence[str]]) -> list[str]:
    """Turn pairs of a description and a name into one note for each description."""
    names: dict[str, list[str]] = {}
    for what, name in rows:
        names.setdefault(what, []).append(name)
    return [f"{what}: {some(sorted(each))}" for what, each in names.items()]
