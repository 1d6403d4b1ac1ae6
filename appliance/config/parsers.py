"""Parsers for `node.yml` values: addresses, paths, names and units. Each error suggests a valid value."""

import re
import shlex
from ipaddress import ip_interface
from pathlib import Path
from typing import Annotated, Literal
from urllib.parse import urlsplit

from pydantic import AfterValidator, BeforeValidator, Field, ValidationInfo

from appliance.cluster import spelling
from appliance.cluster.addresses import is_host, reachable_address, split_address
from appliance.cluster.config_parsers import ZONE, ConfigError, basebackup, size_bytes, typed_duration_s
from appliance.cluster.values import Scalar
from appliance.config.section import AS_STORED

WILDCARDS = frozenset({"0.0.0.0", "::", "*"})  # noqa: S104  # only compared, never bound
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
_SQL_NAME = re.compile(r"[a-z_][a-z0-9_]{0,62}")


def _bindable(address: str) -> tuple[str, int]:
    host, port = split_address(address)
    if not address.isascii() or not (host in {"*", "0"} or is_host(host)):
        raise ValueError(f"{address!r} has no valid host name or IP address; write for example 0.0.0.0:{port}")
    return host, port


def _listen(address: str) -> str:
    host, port = _bindable(address)
    if host == "*":
        raise ValueError(f"{address!r}: the wildcard * is valid only for PostgreSQL; use 0.0.0.0:{port} or [::]:{port}")
    return address


def _listen_list(address: str) -> str:
    hosts, _, port = address.rpartition(":")
    for host in hosts.split(","):
        _bindable(f"{host.strip()}:{port}")
    return address


def _reachable(address: str) -> str:
    host, port = split_address(address)
    if host in WILDCARDS:
        raise ValueError(
            f"{address!r} is a wildcard, which other hosts cannot connect to; write for example 10.0.0.11:{port}"
        )
    reachable_address(address)
    return address


def _absolute(path: Path) -> Path:
    if not path.is_absolute():
        raise ValueError(f"{str(path)!r} is not an absolute path; write for example /var/lib/appliance")
    if re.search(r"[\x00-\x1f\x7f]", str(path)):
        raise ValueError(f"{str(path)!r} contains a control character, which generated files cannot hold; remove it")
    return path


def node_name(name: str) -> str:
    if not _NAME.fullmatch(name):
        raise ValueError(f"{name!r} is not a valid name; use at most 63 letters, digits, '.', '_' and '-', like pg1")
    return name


def _sql_name(name: str) -> str:
    if not _SQL_NAME.fullmatch(name):
        raise ValueError(f"{name!r} is not a plain SQL name; use lower-case letters, digits and '_', like app")
    if name in {"postgres", "template0", "template1"} or name.startswith(("pg_", "appliance_")):
        raise ValueError(f"{name!r} is reserved; choose another name, like app")
    return name


def _seconds(value: object) -> float:
    try:
        return typed_duration_s("", value)
    except ConfigError as error:
        raise ValueError(str(error).removeprefix(": ")) from None


def _timeout(value: object) -> float:
    if not 0.001 <= (seconds := _seconds(value)) <= 86400:
        raise ValueError(f"{value!r} is out of range; use 1ms to 1d")
    return seconds


def _interval(value: object) -> float:
    if value is False or value == "off":
        return 0.0
    if (seconds := _seconds(value)) < 1:
        raise ValueError(f"{seconds:g}s is too short; use at least 1s, or off")
    return seconds


def _election_timeout(bounds: tuple[float, float]) -> tuple[float, float]:
    shortest, longest = bounds
    if not 0.1 <= shortest < longest:
        raise ValueError(f"{shortest:g}s to {longest:g}s must be ascending and at least 100ms, like [500ms, 1s]")
    return bounds


def _segment_mb(value: object) -> int:
    """Parse a WAL segment size to MB. It must be a power of two; a bare number is MB, as for initdb."""
    try:
        spelled = spelling.size(value)
        size = size_bytes("", f"{spelled}MB" if isinstance(spelled, int) else spelled)
    except ConfigError:
        size = 0
    megabytes = size >> 20
    if size % (1 << 20) or megabytes not in {1 << power for power in range(11)}:
        raise ValueError(f"{value!r} is not a power of two from 1MB to 1024MB; write for example 16MB")
    return megabytes


def _url(text: str) -> str:
    parts = urlsplit(text)
    host = (parts.hostname or "").encode("idna").decode()
    if parts.scheme not in {"http", "https"} or not is_host(host) or parts.port == 0 or not text.strip().isprintable():
        raise ValueError(f"{text!r} is not an HTTP or HTTPS URL; write for example https://hooks.example.com/shop")
    return text


def _virtual_ip(text: str) -> str:
    """Parse a virtual IP. A prefix length is accepted, because other tools require one, and then dropped."""
    try:
        address = ip_interface(text).ip
    except ValueError:
        address = None
    if address is None or address.is_loopback or address.is_multicast or address.is_unspecified:
        raise ValueError(f"{text!r} is not a usable host IP address; write for example 10.0.0.10")
    return str(address)


def _tag(value: object) -> object:
    if not isinstance(value, str | int | float | bool):
        raise ValueError(f"{value!r} is not a single value; write text, a number, true or false")
    return value


def _apply_delay(value: object, info: ValidationInfo) -> str:
    """Convert a duration to PostgreSQL's notation."""
    if info.context == AS_STORED and (stored := spelling.duration(value)) != spelling.quantity(value):
        _seconds(value)
        raise ValueError(f"{value!r} would be stored as it is; write {stored}")
    return f"{round(1000 * _seconds(value))}ms"


def _zone(name: str) -> str:
    if not ZONE.fullmatch(name):
        raise ValueError(f"{name!r} is not a valid zone name; use letters, digits, '.', '_' and '-', like east")
    return name


def _program(value: object) -> object:
    """Split a command line into arguments. It runs without a shell; arguments with spaces must be quoted."""
    if not isinstance(value, str):
        return value
    try:
        arguments = tuple(shlex.split(value))
    except ValueError as error:
        raise ValueError(f"{value!r}: {str(error).lower()}") from None
    if not arguments or not Path(arguments[0]).is_absolute():
        raise ValueError(f"{value!r} does not start with an absolute path; write for example /usr/local/bin/notify.sh")
    return arguments


def _watchdog_mode(value: object) -> object:
    if spelling.truth(value) is False:
        return "off"
    if value not in ("off", "automatic", "required"):
        raise ValueError(f"{value!r} is not a watchdog mode; use off, automatic or required")
    return value


def _basebackup(value: object) -> tuple[str, ...]:
    return basebackup("postgresql.basebackup", value)


Basebackup = Annotated[tuple[str, ...], BeforeValidator(_basebackup)]
Listen = Annotated[str, AfterValidator(_listen)]
ListenList = Annotated[str, AfterValidator(_listen_list)]
Reachable = Annotated[str, AfterValidator(_reachable)]
AbsolutePath = Annotated[Path, AfterValidator(_absolute)]
NodeName = Annotated[str, AfterValidator(node_name)]
SqlName = Annotated[str, AfterValidator(_sql_name)]
Seconds = Annotated[float, BeforeValidator(_seconds)]
Interval = Annotated[float, BeforeValidator(_interval)]
Timeout = Annotated[float, BeforeValidator(_timeout)]
ElectionTimeout = Annotated[tuple[Timeout, Timeout], AfterValidator(_election_timeout)]
SegmentMb = Annotated[int, BeforeValidator(_segment_mb)]
Priority = Annotated[int, Field(strict=True, ge=0, le=1000)]
ApplyDelay = Annotated[str, BeforeValidator(_apply_delay)]
Url = Annotated[str, AfterValidator(_url)]
Vip = Annotated[str, AfterValidator(_virtual_ip)]
Zone = Annotated[str, AfterValidator(_zone)]
Program = Annotated[tuple[str, ...], BeforeValidator(_program)]
TagValue = Annotated[Scalar, BeforeValidator(_tag)]
WatchdogMode = Annotated[Literal["off", "automatic", "required"], BeforeValidator(_watchdog_mode)]
