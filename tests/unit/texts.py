"""Seeded texts that try to end a line, control a terminal, or pass as markup."""

import random
import unicodedata

PIECES = (
    *map(
        chr, (*range(0x20), *range(0x7F, 0xA0), 0x61C, 0x200E, 0x200F, *range(0x2028, 0x202F), *range(0x2066, 0x206A))
    ),
    *("\n", "\r\n", "\x1b[8m", "\x1b[32m", "\x1b]0;title\x07", "[bold red]", "[/]", "<b>") * 5,
    *("word", " ", "ü", "日本", "|", '"', "'", "\\", "#", "{", "}", ",") * 5,
)
_BIDI = {"LRE", "RLE", "PDF", "LRO", "RLO", "LRI", "RLI", "FSI", "PDI"}


def texts(count=200, seed=1):
    generator = random.Random(seed)
    return [f"a{''.join(generator.choices(PIECES, k=generator.randint(1, 12)))}z" for _ in range(count)]


def controls_in(text):
    """Find control characters from Unicode's tables, independently of the pattern under test."""
    return {
        character
        for character in text
        if unicodedata.category(character) in {"Cc", "Cs", "Zl", "Zp"}
        or unicodedata.bidirectional(character) in _BIDI
        or character in "\u061c\u200e\u200f"
    }
