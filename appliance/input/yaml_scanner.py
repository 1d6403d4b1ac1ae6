"""Correct the places where PyYAML's scanner, which is for YAML 1.1, rejects or misreads valid YAML 1.2."""

import re
from typing import Any

import yaml

_LINE_ENDS = "\0\n\x85\u2028\u2029"
_SEPARATORS = " \t,[]{}" + _LINE_ENDS
_BLANKS = re.compile("[ \t]*")
_ANCHOR = re.compile(f"[&*]([^{re.escape(_SEPARATORS)}]+)")
_FLOW_WORD = re.compile(f"(?:[^:{re.escape(_SEPARATORS)}]+|:(?![{re.escape(_SEPARATORS)}]))+")
"""A word without quotes in brackets. It ends at a separator, or at a colon before one."""


class TolerantLoader(yaml.BaseLoader):
    """Read what YAML 1.2 adds. The input must be a `str`, so that all of it is in the buffer.

    Tabs separate tokens: https://yaml.org/spec/1.2.2/#62-separation-spaces
    In brackets, a value may start with `:` or contain `?`, as in `[::1, http://a/b?c]`.
    The name of an anchor may contain punctuation.
    """

    def _blanks(self) -> str:
        found = _BLANKS.match(self.buffer, self.pointer)
        return found[0] if found else ""

    def scan_to_next_token(self) -> None:
        super().scan_to_next_token()
        while length := len(self._blanks()):
            may_start_key = self.allow_simple_key and not self.flow_level
            indents = may_start_key and not self.buffer[self.pointer - self.column : self.pointer].strip(" ")
            if indents and self.peek(length) not in f"#{_LINE_ENDS}":
                return  # the scanner reports the tab
            self.forward(length)
            super().scan_to_next_token()

    def scan_plain_spaces(self, indent: int, start_mark: Any) -> Any:
        blanks = self._blanks()
        self.forward(len(blanks))
        if self.peek() in _LINE_ENDS:
            return super().scan_plain_spaces(indent, start_mark)
        return [blanks] if blanks else []

    def scan_plain(self) -> Any:
        if not self.flow_level:
            return super().scan_plain()
        start = self.get_mark()
        chunks = []
        spaces: list[str] | None = []
        while spaces is not None and self.peek() != "#" and (word := _FLOW_WORD.match(self.buffer, self.pointer)):
            chunks += [*spaces, word[0]]
            self.allow_simple_key = False
            self.forward(len(word[0]))
            spaces = self.scan_plain_spaces(self.indent + 1, start)  # None at the end of the document
        return yaml.ScalarToken("".join(chunks), True, start, self.get_mark())

    def scan_anchor(self, token_class: Any) -> Any:
        if not (anchor := _ANCHOR.match(self.buffer, self.pointer)):
            return super().scan_anchor(token_class)  # type: ignore[no-untyped-call]  # it reports the missing name
        start = self.get_mark()
        self.forward(len(anchor[0]))
        return token_class(anchor[1], start, self.get_mark())

    def check_value(self) -> Any:
        if not self.flow_level:
            return super().check_value()
        follows_key = bool(self.tokens) and isinstance(self.tokens[-1], yaml.ScalarToken | yaml.AliasToken)  # {"a":1}
        return follows_key or self.peek(1) in _SEPARATORS

    def check_plain(self) -> Any:
        return self.peek() == ":" or super().check_plain()  # `check_value` has declined the colon
