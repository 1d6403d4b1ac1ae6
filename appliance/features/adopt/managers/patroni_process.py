"""Find the running Patroni that uses a configuration. Its address may be known only from its own environment."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import field
from pathlib import Path

import psutil

from appliance.cli.term.exits import Code, CommandError
from appliance.cluster.addresses import parse_address
from appliance.features.adopt.managers import host, patroni_files
from appliance.features.adopt.managers.patroni_config import Settings, section
from appliance.frozen import frozen

Address = tuple[str, int]


@frozen
class Running:
    pid: int
    variables: Mapping[str, str] = field(repr=False)
    settings: Settings = field(repr=False)


def address_of(settings: Settings) -> Address | None:
    return parse_address(str(section(settings, "restapi").get("listen", "")))


def find(file: Path, expected: Address | None, data_dir: Path | None = None) -> Running | None:
    """Return the Patroni that was started with `file`, or else the one that listens at the expected address.

    If no address is expected and the file does not exist, return a Patroni that runs without a file.
    If `data_dir` is given, a Patroni of another directory is never returned.
    """
    with_file: list[Running] = []
    others: list[Running] = []
    for pid, addresses in _listeners().items():
        with suppress(psutil.Error):
            process = psutil.Process(pid)
            words = process.cmdline()
            if "node" in words or not any("patroni" in word.lower() for word in words):
                continue
            arguments, cwd = _arguments(words), Path(process.cwd())
            own = cwd / arguments[0] if arguments else None
            uses_file = own is not None and own.resolve() == file.resolve()
            # The path of a Patroni in a container need not exist outside it.
            has_file = own is not None and bool(host.existing(own) or host.existing(Path(f"/proc/{pid}/root{own}")))
            has_no_file = arguments is not None and not has_file
            is_expected = expected is not None and _is_among(expected, addresses)
            is_wanted_without_file = expected is None and has_no_file and not host.existing(file)
            if not (uses_file or is_expected or is_wanted_without_file):
                continue
            if not uses_file and own is not None and host.existing(own):
                raise CommandError(Code.USAGE, f"this Patroni was started with {own}; name that instead of {file}")
            variables = process.environ()
            settings = patroni_files.read(None if has_no_file else host.existing(file), variables)
            own_data_dir = cwd / str(section(settings, "postgresql").get("data_dir", ""))
            if data_dir is None or own_data_dir.resolve() == data_dir.resolve():
                (with_file if uses_file else others).append(Running(pid, variables, settings))
    found = with_file or others
    if len(found) > 1:
        pids = ", ".join(str(each.pid) for each in found)
        raise CommandError(Code.USAGE, f"several Patronis match {file} (PIDs {pids}); give each a file of its own")
    return found[0] if found else None


def _listeners() -> dict[int, list[Address]]:
    found: dict[int, list[Address]] = {}
    for each in psutil.net_connections("tcp"):
        if each.status == psutil.CONN_LISTEN and each.pid and each.laddr:
            found.setdefault(each.pid, []).append((each.laddr[0], each.laddr[1]))
    return found


def _is_among(address: Address, bound: Sequence[Address]) -> bool:
    """Only loopback addresses are compared, because any other host may be a name or a wildcard."""
    name, port = address
    return any(number == port and (own == name or not name.startswith("127.")) for own, number in bound)


def _arguments(words: Sequence[str]) -> list[str] | None:
    """Return the arguments after Patroni's program, without options. Return None if it is run in an unknown way."""
    plain = [word for word in words if not word.startswith("-")]
    if plain and Path(plain[0]).name.startswith("python"):
        del plain[0]
    return plain[1:] if plain and Path(plain[0]).name in {"patroni", "patroni.py"} else None
