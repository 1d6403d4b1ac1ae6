"""Read a bounded number of bytes, and decode them as editors and shells save text."""

import codecs
import re
from contextlib import suppress
from pathlib import Path
from typing import IO

from appliance.input.limits import MAX_BYTES, TOO_LARGE, InputError

_UTF16_MARKS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
FOREIGN_BLANKS = "\xa0\u2002\u2003\u2007\u2009\u200b\u202f\u3000\ufeff"
_FOREIGN_BLANK = re.compile(f"^[^#'\"\n:=]*(?:[:=] *)?[{FOREIGN_BLANKS}]", re.MULTILINE)
_FENCE = re.compile("^```", re.MULTILINE)


def read_file(path: Path) -> bytes:
    """Read a file or a pipe. Raises OSError, or InputError if it is too large."""
    with path.open("rb") as file:
        return read_stream(file)


def read_stream(stream: IO[bytes]) -> bytes:
    return _bounded(stream.read(MAX_BYTES + 1))


def _bounded(raw: bytes) -> bytes:
    if len(raw) > MAX_BYTES:
        raise InputError(f"{TOO_LARGE}; check that it is the right file")
    return raw


def decode(raw: bytes) -> str:
    """Return text without a byte order mark and with LF line ends.

    The encoding is UTF-8, or UTF-16 with a mark. Any other is refused, never guessed.
    """
    encoding = "UTF-16" if raw.startswith(_UTF16_MARKS) else "UTF-8"
    try:
        text = _bounded(raw).decode(encoding)
    except UnicodeDecodeError as error:
        line = _with_lf(raw[: error.start].decode(encoding, "replace")).count("\n") + 1
        raise InputError(f"not {encoding} (byte 0x{raw[error.start]:02x}); save the file as UTF-8", line) from None
    text = _with_lf(text.lstrip("\ufeff"))
    if "\0" in text:  # also UTF-32, and UTF-16 without a mark
        raise InputError("not text (a zero byte); save the file as UTF-8", line_at(text, text.index("\0")))
    return text


def _with_lf(text: str) -> str:
    return re.sub(r"\r+\n?", lambda run: "\n" if run[0].endswith("\n") else "\n" * len(run[0]), text)


def line_at(text: str, index: int) -> int:
    return text.count("\n", 0, index) + 1


def paste_error(text: str) -> InputError | None:
    """Find what copying from a web page leaves behind, as the likely cause of a syntax error."""
    if fence := _FENCE.search(text):
        return InputError("a Markdown fence (```) is not part of the file; remove it", line_at(text, fence.start()))
    if blank := _FOREIGN_BLANK.search(text):
        problem = f"U+{ord(blank[0][-1]):04X} only looks like a space; replace it with one"
        return InputError(problem, line_at(text, blank.start()))
    return None


def read_key(path: Path) -> bytes:
    """Read a signing key, which may be any bytes. Only a file with a byte order mark is decoded, to UTF-8."""
    raw = read_file(path)
    if raw.startswith((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)):  # as plain bytes, it would be another key
        raise InputError("UTF-32 is not supported; save the file as UTF-8")
    if raw.startswith((codecs.BOM_UTF8, *_UTF16_MARKS)):
        with suppress(InputError):
            return decode(raw).strip().encode()
    return raw.strip()


def read_secret(path: Path) -> str:
    """Read a file that holds one token or password, without the white space around it. Raises as `read_file`."""
    secret = decode(read_file(path)).strip()
    if not secret.isprintable():
        raise InputError("has several lines or a control character; keep only the secret in the file")
    return secret
