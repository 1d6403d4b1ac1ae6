"""The reader gives text as typed, whatever the editor, or names the cause and the line."""

import json
import random
from pathlib import Path

import pytest
import yaml

from appliance.input import (
    InputError,
    read_file,
    read_json,
    read_key,
    read_secret,
    read_single,
    read_toml,
    read_value,
    read_yaml,
)
from appliance.input.limits import MAX_BYTES, MAX_DEPTH, MAX_VALUES

SAVED = {
    "bom": lambda text: text.encode("utf-8-sig"),
    "utf-16": lambda text: text.encode("utf-16"),
    "utf-16 big-endian": lambda text: ("\ufeff" + text).encode("utf-16-be"),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "trailing tabs": lambda text: text.replace("\n", " \t\n\t\n").encode(),
}
PIECES = [*"ab01 \t\n:#-'\"\\[]{},&*!|>%@.ü😀", "on", "NO", "null", "true", "1.10", "012", "12:30", "2024-02-30", ": "]


def text_of(rng):
    return "".join(rng.choices(PIECES, k=rng.randrange(6)))


def document_of(rng, depth=3):
    kind = rng.randrange(5 if depth else 3)
    if kind == 3:
        return [document_of(rng, depth - 1) for _ in range(rng.randrange(4))]
    if kind == 4:
        return {text_of(rng): document_of(rng, depth - 1) for _ in range(rng.randrange(4))}
    return text_of(rng) if kind else rng.choice([True, False, None, 0, -7, 1.5, 1 << 40])


@pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)
@pytest.mark.parametrize(
    ("read", "text"),
    [(read_yaml, "a:\n  b: Köln\n"), (read_json, '{"a":\n{"b": "Köln"}}\n'), (read_toml, '[a]\nb = "Köln"\n')],
)
def test_every_way_to_save_a_file_gives_the_same_document(read, text, save):
    assert read(save(text)) == {"a": {"b": "Köln"}}


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
@pytest.mark.parametrize("text", ["a: 1\n", "a: Köln\n"])
def test_utf_32_and_unmarked_utf_16_are_refused(text, encoding, tmp_path):
    with pytest.raises(InputError, match=r"line 1: .*save the file as UTF-8"):
        read_yaml(text.encode(encoding))
    if "32" in encoding:
        (file := tmp_path / "marked").write_bytes(f"\ufeff{text}".encode(encoding))
        for read in (read_secret, read_key):
            with pytest.raises(InputError, match="save the file as UTF-8"):
                read(file)


@pytest.mark.parametrize("text", ["01234", "NO", "on", "1.10", "12:30", "+5:30", "2024-02-30", "1e3", "0x1F", ".inf"])
def test_a_value_stays_as_typed(text):
    assert read_yaml(f"a: {text}".encode()) == {"a": text}
    assert read_value(text) == text


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("a: b\t# c\n\t# d\ne:\tf\tg", {"a": "b", "e": "f\tg"}),
        ("a: 'b\t# c'\t# d", {"a": "b\t# c"}),
        ("a: |\n  b\t# c\n", {"a": "b\t# c\n"}),
        ("a: {b:, c:{d:[1]}, e: 10.0.0.1:7400}", {"a": {"b": None, "c": {"d": [1]}, "e": "10.0.0.1:7400"}}),
        ("a: &a {b: 1, c: 2}\nd: {<<: *a, c: 3}", {"a": {"b": 1, "c": 2}, "d": {"b": 1, "c": 3}}),
        ("1: !!str 2\nno: !!int '3'\nnull: ~", {"1": "2", "no": 3, "null": None}),
        ("{fd00:: 1}", {"fd00:": 1}),
        ("[::1, :80, http://a/b?c=d, e ? f?, g\n  h, i # j\n]", ["::1", ":80", "http://a/b?c=d", "e ? f?", "g h", "i"]),
        ('{"a":1,\n\t"b" :[2], c: ::1}', {"a": 1, "b": [2], "c": "::1"}),
        ("a: &pg.ü/1 b\nc: [*pg.ü/1]", {"a": "b", "c": ["b"]}),
        ("%YAML 1.2\n---\na: 1", {"a": 1}),
        ("---\na: 1\n---\n", {"a": 1}),
        ("a: true\nas_text: {b: true}", {"a": True, "as_text": {"b": "true"}}),
        ("# nothing\n", None),
    ],
)
def test_valid_yaml_is_read(text, meant):
    assert read_yaml(text.encode(), text_in={"as_text"}) == meant


def bomb(leaf):
    return f"a0: &a0 {leaf}\n".encode() + b"".join(
        f"a{n + 1}: &a{n + 1} [{f'*a{n},' * 9}]\n".encode() for n in range(9)
    )


@pytest.mark.parametrize(
    ("read", "raw", "message"),
    [
        (read_yaml, b"a: 1\n# K\xf6ln\n", "line 2: not UTF-8 .* save the file as UTF-8"),
        (read_yaml, b"a:\n  b: 1\na:\n  c: 2\n", "line 3: duplicate key 'a', first on line 1"),
        (read_yaml, b"a:\n\tb: 1\n", "line 2: .*tab.*use spaces"),
        (read_yaml, b"a: &a\n  b: *a\n", "line 2: an alias .* refers to itself"),
        (read_yaml, b"a: 1\n---\nb: 2\n", "line 3: a second YAML document"),
        (read_yaml, b"a: 1\nb: * c\n", "line 2: invalid YAML"),
        (read_yaml, b"a: !vault x\n", "line 1: a YAML tag"),
        (read_yaml, b"a: {{ name }}\n", "line 1: a key is a list or a section"),
        (read_yaml, b"a: 1\nb: \x1b[8m\n", r"line 2: the control character U\+001B"),
        (read_yaml, "a: 1\nb:\xa02\nc: 3\n".encode(), r"line 2: .*U\+00A0 only looks like a space"),
        (read_yaml, "a:\n\xa0\xa0b: 2\n".encode(), r"line 2: U\+00A0 only looks like a space"),
        (read_toml, "a =\xa01\n".encode(), r"line 1: U\+00A0 only looks like a space"),
        (read_yaml, b"```yaml\na: 1\n```\n", "line 1: a Markdown fence"),
        (read_yaml, b"a: 'open\nb: 1\n", "from line 1"),
        (read_yaml, b'a: "\\ud800"', "not valid Unicode"),
        (read_yaml, b'a: "\\UFFFFFFFF"', "out of range"),
        (read_yaml, b"%YAML 1.7\n---\na: 1", "version"),
        (read_yaml, bomb("x"), f"limit of {MAX_VALUES}"),
        (read_yaml, bomb("x" * 9000), "limit of 1 MB"),
        (read_yaml, b"[" * 100_000, f"limit of {MAX_DEPTH}"),
        (read_yaml, b"a: &a " + b"[" * 20 + b"]" * 20 + b"\nb: " + b"[" * 20 + b"*a" + b"]" * 20, "limit of 32"),
        (read_json, b'{"a": 1, "a": 2}', "duplicate key 'a'"),
        (read_json, b'{\n"a": }', "line 2: invalid JSON"),
        (read_json, b"[NaN]", "finite"),
        (read_json, b"[1e999]", "finite"),
        (read_json, b'["\\ud800"]', "not valid Unicode"),
        (read_json, b"1" * 5000, "too many digits"),
        (read_json, b"[" * 100_000, f"limit of {MAX_DEPTH}"),
        (read_json, b"[" * 40 + b"]" * 40, f"limit of {MAX_DEPTH}"),
        (read_json, b"[" + b"1," * MAX_VALUES + b"1]", f"limit of {MAX_VALUES}"),
        (read_json, b" " * MAX_BYTES + b"1", "limit of 1 MB"),
        (read_toml, b"a = 1\na = 2\n", "line 2"),
        (read_toml, b"a = " + b"[" * 100_000, f"limit of {MAX_DEPTH}"),
        (read_toml, b"a." * 100_000 + b"a = 1", f"limit of {MAX_DEPTH}"),
        (read_file, Path("/dev/zero"), "limit of 1 MB"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_bad_input_is_refused_with_its_cause(read, raw, message):
    with pytest.raises(InputError, match=message):
        read(raw)


@pytest.mark.parametrize("text", ["%m [%p] ", '"$user", public', "[%p] ", "a: b", "cp %p /a # b", "true", "*", "{x}"])
def test_a_text_option_is_taken_as_typed(text):
    assert read_single(text, booleans=False) == text


def test_an_option_may_be_quoted_null_or_a_list():
    assert [read_value(text) for text in ("'%m '", "''", "null", "", "[a, 1]")] == ["%m ", "", None, None, ["a", 1]]


def test_a_secret_is_one_line_in_any_encoding(tmp_path):
    (file := tmp_path / "token").write_bytes("s3cret\r\n".encode("utf-16"))
    assert read_secret(file) == "s3cret"
    assert read_key(file) == b"s3cret"
    file.write_bytes(b"\x00\xfc\n\x01\n")
    assert read_key(file) == b"\x00\xfc\n\x01"
    file.write_text("s3cret\nmore\n")
    with pytest.raises(InputError, match="several lines") as refused:
        read_secret(file)
    assert "s3cret" not in str(refused.value)


@pytest.mark.parametrize("seed", range(4))
def test_any_written_document_is_read_back(seed):
    rng = random.Random(seed)
    for _ in range(150):
        document = {"a": document_of(rng)}
        flow, unicode = rng.choice([True, False, None]), rng.random() < 0.5
        assert read_yaml(yaml.safe_dump(document, default_flow_style=flow, allow_unicode=unicode).encode()) == document
        as_json = json.dumps(document, indent=rng.choice([None, 2, "\t"])).encode()
        assert read_json(as_json) == read_yaml(as_json) == document


@pytest.mark.parametrize("seed", range(4))
def test_damaged_input_gives_a_document_or_one_printable_line(seed):
    rng = random.Random(seed)
    for _ in range(300):
        raw = bytearray(yaml.safe_dump({"a": document_of(rng)}, default_flow_style=rng.random() < 0.5).encode())
        for _ in range(rng.randrange(1, 4)):
            at = rng.randrange(len(raw) + 1)
            raw[at : at + rng.randrange(3)] = rng.choice([text_of(rng).encode(), rng.randbytes(1)])
        for read in (read_yaml, read_json, read_toml):
            try:
                outcome = json.dumps(read(bytes(raw)), allow_nan=False)
            except InputError as error:
                outcome = str(error)
            assert outcome.isprintable(), raw
