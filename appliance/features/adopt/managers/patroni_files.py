"""Read Patroni's local configuration from its files and environment variables, by Patroni's own rules.

See https://patroni.readthedocs.io/en/latest/ENVIRONMENT.html
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from appliance.cli.term.exits import Code, CommandError
from appliance.cluster.spelling import truth
from appliance.features.adopt.managers.patroni_config import Settings
from appliance.input import InputError, read_file

_PREFIX = "PATRONI_"
_WHOLE = "PATRONI_CONFIGURATION"
_TLS = ("certfile", "keyfile", "keyfile_password")
_SECTIONS = {
    "restapi": (
        *_TLS, "listen", "connect_address", "cafile", "ciphers", "verify_client", "http_extra_headers",
        "https_extra_headers", "allowlist", "allowlist_include_members", "request_queue_size", "thread_pool_size",
        "handshake_timeout", "request_timeout", "server_tokens",
    ),
    "ctl": (*_TLS, "insecure", "cacert"),
    "postgresql": ("listen", "connect_address", "proxy_address", "config_dir", "data_dir", "pgpass", "bin_dir"),
    "citus": ("group", "database", "databases"),
}  # fmt: skip
_PROGRAMS = ("pg_ctl", "initdb", "pg_controldata", "pg_basebackup", "postgres", "pg_isready", "pg_rewind")
_KEYS: Mapping[str, tuple[str, ...]] = {
    **{name: (name,) for name in ("name", "namespace", "scope", "site", "thread_pool_size", "thread_stack_size")},
    **{f"{section}_{name}": (section, name) for section, names in _SECTIONS.items() for name in names},
    **{f"postgresql_bin_{name}": ("postgresql", "bin_name", name) for name in _PROGRAMS},
    **{f"{s}_{name}": (s, "authentication", name) for s in ("restapi", "ctl") for name in ("username", "password")},
    "loglevel": ("log", "level"),
    "logformat": ("log", "format"),
}
"""The key of each variable, whose name is given in lower case and without the prefix."""
_REPLACED_SECTIONS = ("consul", "etcd", "etcd3", "exhibitor", "kubernetes", "log", "raft", "zookeeper")
"""No value of these sections or of the roles is used. They are read so that they are listed as not kept."""
_ROLES = ("superuser", "replication", "rewind")
_BOOLEANS = (("restapi", "allowlist_include_members"), ("ctl", "insecure"))


def read(path: Path | None, variables: Mapping[str, str]) -> Settings:
    """Return the settings of a Patroni that was started with this file or directory, or with none."""
    if path is None and variables.get(_WHOLE):
        return _mapping(_WHOLE, variables[_WHOLE])  # Patroni then ignores its other variables
    settings: dict[str, Any] = {}
    for file in _files(path):
        try:
            settings = patched(settings, _mapping(str(file), read_file(file)))
        except InputError as error:
            raise CommandError(Code.USAGE, f"{file}: {error}") from None
    for name, text in variables.items():
        key = _key_of(name)
        value = _value(name, key, text) if key and text else None
        if value is None:
            continue
        for part in reversed(key):
            value = {part: value}
        settings = patched(settings, value)
    return settings


def unknown_variables(variables: Mapping[str, str]) -> list[str]:
    """Return the names that look like Patroni's but give no setting here. A later Patroni may read them."""
    return sorted(name for name in variables if name.startswith(_PREFIX) and name != _WHOLE and not _key_of(name))


def _files(path: Path | None) -> list[Path]:
    if path is None:
        return []
    if not path.is_dir():
        return [path]
    return sorted(file for file in path.iterdir() if file.name.endswith((".yml", ".yaml")) and file.is_file())


def _key_of(variable: str) -> tuple[str, ...]:
    if not variable.startswith(_PREFIX) or not variable.isupper():
        return ()
    name = variable.removeprefix(_PREFIX).lower()
    section, _, rest = name.partition("_")
    if rest and section in _REPLACED_SECTIONS:
        return section, rest
    if rest and section in _ROLES:
        return "postgresql", "authentication", section, rest
    return _KEYS.get(name, ())


def _value(variable: str, key: tuple[str, ...], text: str) -> Any:
    """Return None for a value that Patroni ignores."""
    if key in _BOOLEANS:
        found = truth(text)
        return found if isinstance(found, bool) else None
    if key == ("restapi", "allowlist"):
        is_yaml_list = text.strip().startswith("-") or "[" in text
        try:
            return _load(variable, text if is_yaml_list else f"[{text}]") or None
        except CommandError:  # such as `::1` without quotes; Patroni logs that and keeps the list of its file
            return None
    return text


def _load(source: str, text: str | bytes) -> Any:
    """Use PyYAML, as Patroni does. The project's own reader refuses or reads differently some of what that accepts."""
    try:
        return yaml.safe_load(text)
    except (yaml.YAMLError, ValueError, RecursionError) as error:
        mark = getattr(error, "problem_mark", None)  # the error's own text quotes the line, which may hold a password
        place = f" in line {mark.line + 1}" if mark else ""
        raise CommandError(Code.USAGE, f"{source}: invalid YAML{place}; correct it") from None


def _mapping(source: str, text: str | bytes) -> Settings:
    found = _load(source, text)
    if not isinstance(found, Mapping):
        raise CommandError(Code.USAGE, f"{source}: it has no settings; is this Patroni's configuration?")
    return found


def patched(settings: Settings, patch: Settings) -> dict[str, Any]:
    """Merge sections. A null removes its key, but only in a section that both have."""
    result = dict(settings)
    for name, value in patch.items():
        if value is None:
            result.pop(name, None)
        elif isinstance(value, Mapping) and isinstance(result.get(name), Mapping):
            result[name] = patched(result[name], value)
        else:
            result[name] = value
    return result
