"""Correct two places where ruamel.yaml's scanner rejects or misreads valid YAML 1.2."""

from typing import Any

from ruamel.yaml.scanner import Scanner

_LINE_ENDS = "\0\n\x85\u2028\u2029"


class TolerantScanner(Scanner):
    """Tabs separate tokens (https://yaml.org/spec/1.2.2/#62-separation-spaces), and `{a:}` has the key `a`."""

    def _blanks(self) -> int:
        length = 0
        while self.reader.peek(length) in " \t":
            length += 1
        return length

    def scan_to_next_token(self) -> Any:
        while True:
            super().scan_to_next_token()
            reader, length = self.reader, self._blanks()
            if not length:
                return None
            start = reader.pointer - reader.column
            indents = self.allow_simple_key and not reader.buffer[start : reader.pointer].strip(" ")
            if indents and reader.peek(length) not in f"#{_LINE_ENDS}":
                return None  # the scanner reports the tab
            reader.forward(length)

    def scan_plain_spaces(self, indent: Any, start_mark: Any) -> Any:
        length = self._blanks()
        blanks = self.reader.prefix(length)
        self.reader.forward(length)
        if self.reader.peek() in _LINE_ENDS:
            return super().scan_plain_spaces(indent, start_mark)
        return [blanks] if blanks else []

    def scan_plain(self) -> Any:
        token, reader = super().scan_plain(), self.reader
        ends_with_colon = token.value[1:].endswith(":") and reader.buffer[reader.pointer - 1] == ":"
        if self.flow_level and ends_with_colon and reader.peek() in ",[]{}":
            token.value = token.value[:-1].rstrip()
            reader.pointer, reader.index, reader.column = reader.pointer - 1, reader.index - 1, reader.column - 1
        return token

    def check_value(self) -> Any:
        return (self.flow_level and self.reader.peek(1) in ",[]{}") or super().check_value()
