"""Build a document from the events of PyYAML's parser, so that limits apply before any memory is spent."""

from collections.abc import Collection, Iterator
from typing import Any

from yaml import MarkedYAMLError, events, parse
from yaml.reader import ReaderError

from appliance.frozen import frozen
from appliance.input.limits import MAX_BYTES, MAX_DEPTH, MAX_VALUES, TOO_DEEP, TOO_LARGE, TOO_MANY, InputError
from appliance.input.scalars import plain_value, whole_characters
from appliance.input.text import FOREIGN_BLANKS, line_at, paste_error
from appliance.input.yaml_scanner import TolerantLoader

_STANDARD = "tag:yaml.org,2002:"
_TAGS = frozenset({"None", "!", *(_STANDARD + name for name in ("str", "int", "float", "bool", "null", "map", "seq"))})
_FIX = "check the indentation, and put a value with special characters in quotes"


def build(text: str, text_in: Collection[str]) -> object:
    try:
        return _Builder(parse(text, TolerantLoader), text_in).document()
    except ReaderError as error:
        problem = f"the control character U+{error.character:04X} is not allowed; remove it"
        raise InputError(problem, line_at(text, error.position)) from None
    except MarkedYAMLError as error:
        raise _explained(error, text) from None
    except InputError:
        raise
    except (OverflowError, ValueError):  # how the scanner reports this
        raise InputError("invalid YAML: a \\U escape is out of range; remove it") from None


def _explained(error: MarkedYAMLError, text: str) -> InputError:
    mark: Any = error.problem_mark or error.context_mark
    if text[mark.index : mark.index + 1] == "\t":
        return InputError("invalid YAML: a tab is not allowed here; use spaces", mark.line + 1)
    if pasted := paste_error(text):
        return pasted
    begun = error.context_mark
    context = f" ({error.context} from line {begun.line + 1})" if begun and begun.line != mark.line else ""
    return InputError(f"invalid YAML: {error.problem}{context}; {_FIX}", mark.line + 1)


@frozen
class _Anchored:
    """A value, and what each alias of it adds to the totals."""

    value: object
    values: int
    characters: int
    depth: int


class _Builder:
    def __init__(self, stream: Iterator[Any], text_in: Collection[str]) -> None:
        self._stream = stream
        self._text_in = text_in
        self._anchors: dict[str, _Anchored] = {}
        self._values = 0
        self._characters = 0
        self._deepest = 0

    def document(self) -> object:
        found = None
        for event in self._stream:
            if isinstance(event, events.DocumentStartEvent) and event.version not in {None, (1, 1), (1, 2)}:
                raise InputError("invalid YAML: an unknown %YAML version; remove it", _line(event))
            if isinstance(event, events.NodeEvent) and (value := self._node(event, 0, booleans=True)) is not None:
                if found is not None:
                    raise InputError("a second YAML document starts; remove the `---` before it", _line(event))
                found = value
        return found

    def _spend(self, event: Any, values: int, characters: int, depth: int) -> None:
        self._values += values
        self._characters += characters
        self._deepest = max(self._deepest, depth)
        if depth > MAX_DEPTH:
            raise InputError(TOO_DEEP, _line(event))
        if self._values > MAX_VALUES or self._characters > MAX_BYTES:
            fix = "use fewer aliases" if isinstance(event, events.AliasEvent) else "check that it is the right file"
            raise InputError(f"{TOO_MANY if self._values > MAX_VALUES else TOO_LARGE}; {fix}", _line(event))

    def _node(self, event: Any, depth: int, *, booleans: bool) -> object:
        if isinstance(event, events.AliasEvent):
            return self._alias(event, depth)
        if str(event.tag) not in _TAGS:
            raise InputError("a YAML tag (`!`) is not supported; put the value in quotes", _line(event))
        values, characters, deepest, self._deepest = self._values, self._characters, self._deepest, 0
        self._spend(event, 1, len(getattr(event, "value", "")), depth)
        value: object
        if isinstance(event, events.MappingStartEvent):
            value = self._mapping(depth + 1, booleans=booleans)
        elif isinstance(event, events.SequenceStartEvent):
            value = [self._node(item, depth + 1, booleans=booleans) for item in self._items()]
        else:
            text = whole_characters(event.value, _line(event))
            is_text = event.style if event.tag is None else str(event.tag) in {"!", f"{_STANDARD}str"}
            value = text if is_text else plain_value(text, booleans=booleans)
        if event.anchor is not None:
            spent = (self._values - values, self._characters - characters, self._deepest - depth)
            self._anchors[event.anchor] = _Anchored(value, *spent)
        self._deepest = max(self._deepest, deepest)
        return value

    def _alias(self, event: Any, depth: int) -> object:
        known = self._anchors.get(event.anchor)
        if known is None:
            problem = "an alias (`*`) refers to itself or to no earlier anchor; if it is text, put it in quotes"
            raise InputError(problem, _line(event))
        self._spend(event, known.values, known.characters, depth + known.depth)
        return known.value

    def _items(self) -> Iterator[Any]:
        while not isinstance(event := next(self._stream), events.CollectionEndEvent):
            yield event

    def _mapping(self, depth: int, *, booleans: bool) -> dict[str, object]:
        own: dict[str, object] = {}
        inherited: dict[str, object] = {}
        lines: dict[str, int] = {}
        for event in self._items():
            key = self._key(event, depth)
            if key in lines:
                raise InputError(f"duplicate key {key!r:.80}, first on line {lines[key]}; keep only one", _line(event))
            lines[key] = _line(event)
            value = self._node(next(self._stream), depth, booleans=booleans and key not in self._text_in)
            if key == "<<" and not getattr(event, "style", None):
                inherited = _merged(value, _line(event))
            else:
                own[key] = value
        return inherited | own

    def _key(self, event: Any, depth: int) -> str:
        key = self._node(event, depth, booleans=False)
        if isinstance(key, dict | list):
            problem = "a key is a list or a section; put a value that starts with `{` or `[` in quotes"
            raise InputError(problem, _line(event))
        if isinstance(key, str) and key.startswith(tuple(FOREIGN_BLANKS)) and not getattr(event, "style", None):
            raise InputError(f"U+{ord(key[0]):04X} only looks like a space; indent with spaces", _line(event))
        return str(getattr(event, "value", "") if key is None else key)


def _merged(value: object, line: int) -> dict[str, object]:
    """Resolve a merge key, where earlier sections win: https://yaml.org/type/merge.html"""
    found: dict[str, object] = {}
    for section in reversed(value) if isinstance(value, list) else [value]:
        if not isinstance(section, dict):
            raise InputError("`<<` needs a section or a list of sections; write for example `<<: *defaults`", line)
        found |= section
    return found


def _line(event: Any) -> int:
    return int(event.start_mark.line) + 1
