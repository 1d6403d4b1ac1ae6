"""The section `standby_cluster` of the cluster configuration, with Patroni's keys."""

import re
from collections.abc import Mapping

from appliance.cluster.addresses import join_address, parse_address
from appliance.cluster.config_parsers import SLOT_NAME, ConfigError, Setting, duration_s, split_section
from appliance.cluster.standby.values import Source

SECTION = "standby_cluster"
_HOST = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]{0,252}|(?:[0-9A-Fa-f]{0,4}:){2,7}[0-9A-Fa-f.]{0,15}")
_MOST_HOSTS = 16
_DELAY_LIMIT_S = 24 * 86400
"""PostgreSQL stores the delay in milliseconds, as a 32-bit integer."""


def _items(value: object) -> list[str]:
    given = value if isinstance(value, list | tuple) else str(value).split(",")
    return [str(item).strip() for item in given]


def _hosts(key: str, value: object) -> tuple[str, ...]:
    hosts = _items(value) if isinstance(value, str | list | tuple) else [repr(value)]
    for host in (host for host in hosts if not isinstance(value, str | list | tuple) or not _HOST.fullmatch(host)):
        hint = "set the port with `port`" if parse_address(host) else "use names or addresses, such as pg1,pg2"
        raise ConfigError(f"{key}: {host!r} is not a host; {hint}")
    if not 0 < len(hosts) <= _MOST_HOSTS:
        raise ConfigError(f"{key}: expected 1 to {_MOST_HOSTS} hosts, got {len(hosts)}")
    return tuple(hosts)


def _ports(key: str, value: object) -> tuple[int, ...]:
    ports = _items(value)
    if not ports or not all(re.fullmatch(r"[0-9]{1,5}", port) and 0 < int(port) < 1 << 16 for port in ports):
        raise ConfigError(f"{key}: {value!r} is not a port or a list of ports, such as 5432")
    return tuple(map(int, ports))


def _slot(key: str, value: object) -> str:
    if not isinstance(value, str) or not SLOT_NAME.fullmatch(value):
        raise ConfigError(f"{key}: {value!r} is not a valid slot name; use lower-case letters, digits and '_'")
    return value


def _command(key: str, value: object) -> str:
    if not isinstance(value, str) or not value.strip() or "\0" in value:
        raise ConfigError(f"{key}: expected a shell command")
    return value


def _restore_command(key: str, value: object) -> str:
    command = _command(key, value)
    if "%f" not in command or "%p" not in command:
        raise ConfigError(f"{key}: the command needs %f and %p, as in `cp /archive/%f %p`")
    return command


def _delay_s(key: str, value: object) -> float:
    """A bare number is milliseconds, because Patroni passes the value to PostgreSQL."""
    bare = isinstance(value, int | float) or (isinstance(value, str) and value.strip().isdecimal())
    delay_s = duration_s(key, value) / (1000 if bare else 1)
    if delay_s > _DELAY_LIMIT_S:
        raise ConfigError(f"{key}: {value!r} is above PostgreSQL's maximum of 24 days")
    return delay_s


def _methods(key: str, value: object) -> tuple[str, ...]:
    if _items(value) != ["basebackup"]:
        raise ConfigError(
            f"{key}: only [basebackup] is supported; to restore a backup, set bootstrap.restore in node.yml"
        )
    return ("basebackup",)


SETTINGS: Mapping[str, Setting] = {
    "host": Setting(f"{SECTION}.hosts", _hosts, since_format=2),
    "port": Setting(f"{SECTION}.ports", _ports, since_format=2),
    "primary_slot_name": Setting(f"{SECTION}.slot", _slot, since_format=2),
    "restore_command": Setting(f"{SECTION}.restore_command", _restore_command, since_format=2),
    "archive_cleanup_command": Setting(f"{SECTION}.archive_cleanup_command", _command, since_format=2),
    "recovery_min_apply_delay": Setting(f"{SECTION}.apply_delay_s", _delay_s, since_format=2),
    "create_replica_methods": Setting(f"{SECTION}.methods", _methods, since_format=2),
}


def nested(values: Mapping[str, object]) -> dict[str, object]:
    """Collect this section's parsed settings in the field `source`. Raises ConfigError."""
    own, rest = split_section(values, SECTION)
    if not own:
        return rest
    hosts, ports, _ = own.pop("hosts", ()), own.pop("ports", (5432,)), own.pop("methods", ())
    if not hosts and "restore_command" not in own:
        raise ConfigError(f"{SECTION}: needs host or restore_command")
    if len(ports) not in {1, len(hosts)}:
        raise ConfigError(f"{SECTION}.port: {len(ports)} ports for {len(hosts)} hosts; give one, or one for each host")
    addresses = tuple(join_address(host, ports[number % len(ports)]) for number, host in enumerate(hosts))
    return rest | {"source": Source(addresses, **own)}
