"""Text from users and other members stays text in every format."""

import io
import json
import sys

import pytest
import yaml

from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, painted, say
from tests.unit.texts import controls_in, texts


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.mark.parametrize(("stream", "good"), [(Terminal, "\x1b[32mgood\x1b[0m"), (io.StringIO, "good")])
def test_only_painted_text_has_colour(monkeypatch, stream, good):
    monkeypatch.setattr(sys, "stdout", stream())
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)
    say(sys.stdout, f"{painted('good', 'good')}  a\tb", "n3\x1b[8m\x1b[32m\x9b\u202e")
    assert sys.stdout.getvalue() == f"{good}  a\tb\n" + r"n3\x1b[8m\x1b[32m\x9b\u202e" + "\n"


@pytest.mark.parametrize(("wanted", "lines"), [(Format.TABLE, 3), (Format.TSV, 3), (Format.NAME, 2)])
def test_a_row_stays_one_row(capsys, wanted, lines):
    for text in texts():
        emit(None, Table(["A", "B"], [[text, text], ["x", text]]), wanted)
        out = capsys.readouterr().out
        assert (out.count("\n"), controls_in(out) - {"\n", "\t"}) == (lines, set()), text
        assert out.count("\t") == (lines if wanted is Format.TSV else 0), text


@pytest.mark.parametrize(("wanted", "parse"), [(Format.JSON, json.loads), (Format.YAML, yaml.safe_load)])
def test_documents_keep_every_value_and_print_no_control_character(capsys, wanted, parse):
    for text in texts():
        document = {"reason": text, "tags": {text: 1}}
        emit(document, Table([], []), wanted)
        out = capsys.readouterr().out
        assert (parse(out), controls_in(out) - {"\n"}) == (document, set()), text


def test_an_error_is_one_line():
    for text in texts():
        assert not controls_in(str(CommandError(Code.FAILED, text)))
