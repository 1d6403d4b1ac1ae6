"""Read psql's command line, as far as `appliance psql` must: to find its own options, the user and the database.

See https://www.postgresql.org/docs/current/app-psql.html. An unknown option is taken for a flag, and psql judges it.
"""

from collections.abc import Iterator, Sequence

from appliance.cli.term.exits import Code, CommandError
from appliance.frozen import frozen

_WITH_VALUE = {
    "c": "--command",
    "d": "--dbname",
    "f": "--file",
    "F": "--field-separator",
    "h": "--host",
    "L": "--log-file",
    "o": "--output",
    "p": "--port",
    "P": "--pset",
    "r": "--role",  # ours, as in patronictl; psql has no -r
    "R": "--record-separator",
    "T": "--table-attr",
    "U": "--username",
    "v": "--variable",
}
_LONG_WITH_VALUE = (*_WITH_VALUE.values(), "--set")
_OWN = frozenset({"--role", "-r", "--user", "--superuser", "--help"})
_END = "--"


@frozen
class Arguments:
    options: Sequence[str]
    """The options as they were typed, without the positional arguments."""
    database: str | None
    user: str | None
    has_dbname_option: bool
    host: str | None
    port: str | None


@frozen
class _Item:
    words: Sequence[str]
    option: str | None
    """The long name of an option with a value, the word itself for a flag, or None for a positional argument."""
    value: str = ""


def separated(words: Sequence[str]) -> list[str]:
    """Put our options first, and psql's after `--`. All that already follows a `--` is psql's."""
    ours: list[str] = []
    theirs: list[str] = []
    for item in _items(words):
        if item.option == _END:
            theirs += item.words[1:]
        elif item.option == "--help":
            ours.append("--help")
        elif item.words[0].partition("=")[0] in _OWN:
            ours += item.words
        else:
            theirs += item.words
    return [*ours, _END, *theirs]


def read(words: Sequence[str]) -> Arguments:
    """Like psql, take the positional arguments for the database and the user, unless an option names them."""
    options: list[str] = []
    positional: list[str] = []
    values: dict[str, str] = {}
    for item in _items(words):
        if item.option is None:
            positional += item.words
        elif item.option == _END:
            positional += item.words[1:]
        else:
            options += item.words
            values[item.option] = item.value
    has_dbname_option = "--dbname" in values
    for option in ("--dbname", "--username"):
        if positional and option not in values:
            values[option] = positional.pop(0)
    if positional:
        raise CommandError(Code.USAGE, f"psql: unexpected argument {positional[0]!r}; pass SQL with -c, in quotes")
    return Arguments(
        options=options,
        database=values.get("--dbname"),
        user=values.get("--username"),
        has_dbname_option=has_dbname_option,
        host=values.get("--host"),
        port=values.get("--port"),
    )


def _items(words: Sequence[str]) -> Iterator[_Item]:
    rest = list(words)
    while rest:
        word = rest.pop(0)
        if word == _END:
            yield _Item([word, *rest], _END)
            return
        if word == "-" or not word.startswith("-"):
            yield _Item([word], None)
            continue
        if word == "-h" and (not rest or rest[0].startswith("-")):  # no host follows, so it asks for help
            yield _Item([word], "--help")
            continue
        option, attached = _long(word) if word.startswith("--") else _short(word)
        if option is None:
            yield _Item([word], word)
        elif attached is not None:
            yield _Item([word], option, attached)
        elif rest:
            value = rest.pop(0)
            yield _Item([word, value], option, value)
        else:
            raise CommandError(Code.USAGE, f"option '{word}' requires an argument; see `appliance psql --help`")


def _long(word: str) -> tuple[str | None, str | None]:
    """Return the option if it takes a value, and the value if the word includes it. psql accepts abbreviations."""
    name, sign, value = word.partition("=")
    option = next((each for each in _LONG_WITH_VALUE if each.startswith(name)), None)
    return option, value if sign else None


def _short(word: str) -> tuple[str | None, str | None]:
    """In a word such as -Atc, the first letter that takes a value ends the flags."""
    for at, letter in enumerate(word):
        if letter in _WITH_VALUE:
            return _WITH_VALUE[letter], word[at + 1 :] or None
    return None, None
