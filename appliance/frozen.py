"""Frozen dataclasses that are cheap to define and to copy (docs/decisions/0054).

`dataclass(frozen=True)` compiles six methods for each class when its module is imported. Here the classes share their
methods, and a constructor is compiled when it is first used.
"""

import dataclasses
from collections.abc import Callable
from dataclasses import MISSING, FrozenInstanceError, fields
from functools import cache
from operator import attrgetter
from typing import TYPE_CHECKING, Any, TypeVar, dataclass_transform

__all__ = ["frozen", "replace"]

T = TypeVar("T")
_FROM_FACTORY = object()
_Values = Callable[[object], tuple[Any, ...]]


@dataclass_transform(frozen_default=True, field_specifiers=(dataclasses.field,))
def frozen(cls: type[T]) -> type[T]:
    """Act as `dataclass(frozen=True)`, without `__post_init__`, `init=False` and `kw_only`."""
    doc, cls.__doc__ = cls.__doc__, "-"  # otherwise `dataclass` derives one from the signature
    cls = dataclasses.dataclass(init=False, repr=False, eq=False)(cls)
    if hasattr(cls, "__post_init__") or any(each.kw_only or not each.init for each in _fields(cls)):
        raise TypeError(f"{cls.__name__} needs the decorator `dataclass`")
    cls.__doc__ = doc
    for name in vars(cls).keys() & {each.name for each in _fields(cls)}:
        delattr(cls, name)  # a default in the class would slow every read of that field
    for name, method in (("__init__", _Constructor(cls)), *_METHODS.items()):
        if name not in vars(cls):
            setattr(cls, name, method)
    return cls


def _fields(cls: type) -> tuple[dataclasses.Field[Any], ...]:
    return fields(cls)


class _Constructor:
    """Replaces itself with the compiled `__init__`."""

    def __init__(self, cls: type[Any]) -> None:
        self._cls = cls

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        cls = self._cls
        parameters = ["self"]
        items = []
        scope: dict[str, Any] = {"__name__": cls.__module__, "_from_factory": _FROM_FACTORY, "_set": object.__setattr__}
        for each in _fields(cls):
            name = parameter = value = each.name
            if each.default_factory is not MISSING:
                scope[f"_new_{name}"] = each.default_factory
                parameter, value = f"{name}=_from_factory", f"_new_{name}() if {name} is _from_factory else {name}"
            elif each.default is not MISSING:
                scope[f"_default_{name}"], parameter = each.default, f"{name}=_default_{name}"
            parameters.append(parameter)
            items.append(f"{name!r}: {value}")
        body = f"_set(self, '__dict__', {{{', '.join(items)}}})"
        exec(f"def __init__({', '.join(parameters)}): {body}", scope)  # noqa: S102
        cls.__init__ = function = scope["__init__"]
        function.__qualname__ = f"{cls.__qualname__}.__init__"
        function.__annotations__ = {each.name: each.type for each in _fields(cls)}
        return function.__get__(instance, owner)


def _getter(names: list[str]) -> _Values:
    return attrgetter(*names) if len(names) > 1 else lambda value: tuple([getattr(value, name) for name in names])


@cache
def _compared(cls: type) -> _Values:
    return _getter([each.name for each in _fields(cls) if each.compare])


@cache
def _hashed(cls: type) -> _Values:
    return _getter([each.name for each in _fields(cls) if (each.compare if each.hash is None else each.hash)])


def _eq(self: Any, other: Any) -> Any:
    if self is other:
        return True
    if other.__class__ is not self.__class__:
        return NotImplemented
    values = _compared(self.__class__)
    return values(self) == values(other)


def _repr(self: object) -> str:
    shown = (f"{each.name}={getattr(self, each.name)!r}" for each in _fields(type(self)) if each.repr)
    return f"{type(self).__qualname__}({', '.join(shown)})"


def _refuse(_self: object, name: str, _value: object = None) -> None:
    raise FrozenInstanceError(f"cannot change field {name!r}")


_METHODS: dict[str, Callable[..., Any]] = {
    "__eq__": _eq,
    "__hash__": lambda self: hash(_hashed(self.__class__)(self)),
    "__repr__": _repr,
    "__setattr__": _refuse,
    "__delattr__": _refuse,
    "__reduce__": lambda self: (self.__class__, tuple(getattr(self, each.name) for each in fields(self))),
}

if TYPE_CHECKING:
    from dataclasses import replace
else:

    def replace(value, /, **changes):
        """Act as `dataclasses.replace`, but without the constructor."""
        cls = value.__class__
        if cls.__setattr__ is not _refuse:
            return dataclasses.replace(value, **changes)
        values = value.__dict__ | changes
        if len(values) != len(value.__dict__):
            raise TypeError(f"{cls.__name__} has no field {min(changes.keys() - value.__dict__.keys())!r}")
        copy = object.__new__(cls)
        object.__setattr__(copy, "__dict__", values)
        return copy
