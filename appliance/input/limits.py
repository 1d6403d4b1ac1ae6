"""The limits of all input, as stated in docs/reference/node-yml.md, and the error for input that cannot be read."""

MAX_BYTES = 1 << 20
MAX_DEPTH = 32
MAX_VALUES = 20_000
"""Keys, values, lists and sections together. A YAML alias counts as all that it stands for."""

TOO_LARGE = f"larger than the limit of {MAX_BYTES >> 20} MB"
TOO_DEEP = f"nested deeper than the limit of {MAX_DEPTH} levels; check the brackets and the indentation"
TOO_MANY = f"more than the limit of {MAX_VALUES} keys and values"


class InputError(ValueError):
    """Input that cannot be read. The message is one line, and repeats no value, because it may be a secret."""

    def __init__(self, problem: str, line: int | None = None) -> None:
        super().__init__(problem if line is None else f"line {line}: {problem}")
        self.line = line
