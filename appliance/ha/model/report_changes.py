"""What a change in a field of `Report` causes. Each field declares that in its annotation, as in `Statistic[int]`."""

from collections.abc import Callable
from dataclasses import fields
from operator import attrgetter
from typing import Annotated, Any, TypeVar

from appliance.frozen import frozen

_T = TypeVar("_T")
Part = Callable[[Any], object]
"""Returns the part of a value that is compared."""


def whole(value: object) -> object:
    return value


@frozen
class Change:
    """None means that no part of the field has that effect."""

    wakes: Part | None
    """the part whose change starts an iteration on every member that receives it"""
    urgent: Part | None
    """the part whose change is sent at once, instead of with the next renewal"""


Statistic = Annotated[_T, Change(wakes=None, urgent=None)]
"""It may keep changing in a healthy cluster, like a position, a counter or an age. A change causes nothing."""
Ordinary = Annotated[_T, Change(wakes=whole, urgent=None)]
"""It changes rarely. A change is sent with the next renewal, and wakes the control loops."""
Urgent = Annotated[_T, Change(wakes=whole, urgent=whole)]
"""The Raft leader may be waiting for it. A change is sent at once, and wakes the control loops."""


def changes_of(kind: type) -> dict[str, Change]:
    """Return the declaration of each field. Raises TypeError if one has none."""
    changes = {}
    for each in fields(kind):
        declared = [note for note in getattr(each.type, "__metadata__", ()) if isinstance(note, Change)]
        if len(declared) != 1:
            raise TypeError(f"{kind.__name__}.{each.name}: declare it as one of Statistic, Ordinary and Urgent")
        changes[each.name] = declared[0]
    return changes


def compared(parts: dict[str, Part | None]) -> Part:
    """Return a function that collects these parts of a value's fields."""
    # One attrgetter for nearly all fields: reports are compared several times in each iteration.
    wholes = attrgetter(*(name for name, part in parts.items() if part is whole))
    others = [(name, part) for name, part in parts.items() if part is not None and part is not whole]
    return lambda value: (wholes(value), [part(getattr(value, name)) for name, part in others])
