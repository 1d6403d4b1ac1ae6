"""The servers that `demo load` writes to: a connection string, and the timeouts that are added to it."""

import os
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

import psycopg
from psycopg import pq
from psycopg.conninfo import conninfo_attempts, conninfo_to_dict, make_conninfo

from appliance.cli.term.exits import Code, CommandError

Parameters = Mapping[str, str]
_DEFAULTS = {
    "application_name": "appliance demo load",
    # A host without power sends no reset. These notice it within 2 s, also while a reply is awaited.
    "connect_timeout": "2",
    "tcp_user_timeout": "2000",
    "keepalives_idle": "1",
    "keepalives_interval": "1",
}
_ADDRESS = {"host": "PGHOST", "hostaddr": "PGHOSTADDR", "port": "PGPORT"}
_DEFAULT_PORT = 5432
_PORTS = re.compile(r"[0-9, ]*")
_INVALID = (
    "--dsn: not a valid connection string; write postgresql://USER@HOST:PORT/DATABASE or 'host=HOST user=USER',"
    " and put the password into PGPASSWORD or ~/.pgpass"
)


def parse(dsn: str) -> Parameters:
    """Return the parameters with the defaults of the load. No error quotes the string, which may hold a password."""
    if not dsn.strip():
        raise CommandError(Code.USAGE, "--dsn: is empty; give a connection string, or omit the option for the demo")
    try:
        given = {key: str(value) for key, value in conninfo_to_dict(dsn).items()}
    except (psycopg.Error, UnicodeError):
        raise CommandError(Code.USAGE, _INVALID) from None
    if "\0" in dsn or _splits_password(dsn) or not _PORTS.fullmatch(given.get("port", "")):
        raise CommandError(Code.USAGE, _INVALID)
    parameters = {**_DEFAULTS, **_from_environment(given), **given}
    has_several_hosts = any("," in parameters.get(key, "") for key in ("host", "hostaddr"))
    if has_several_hosts:
        parameters.setdefault("target_session_attrs", "read-write")
    return parameters


def _splits_password(dsn: str) -> bool:
    """With an unescaped @ or / in a URI's password, libpq takes its end for a host or a database, and prints that."""
    uri = re.match(r"postgres(?:ql)?://(?:[^@/]*@)?([^?]*)", dsn)
    return uri is not None and "@" in uri[1]


def _from_environment(given: Parameters) -> Parameters:
    """Return the addresses from the environment or a service file. psycopg would try a service's hosts as one."""
    if "service" not in given and "PGSERVICE" not in os.environ:
        return {key: os.environ[name] for key, name in _ADDRESS.items() if name in os.environ}
    # Only a connection object reads the service file. It is closed before it logs in.
    connection = pq.PGconn.connect_start(make_conninfo(**given).encode())
    try:
        found = {each.keyword.decode(): each.val.decode(errors="replace") for each in connection.info if each.val}
    finally:
        connection.finish()
    return {key: value for key, value in found.items() if key in _ADDRESS or key in _DEFAULTS}


def address(server: Parameters) -> str:
    host = server.get("host") or server.get("hostaddr") or "the local socket"
    return f"{host}:{server['port']}" if server.get("port") else host


def spellings(hosts: Iterable[str], port: int) -> frozenset[str]:
    """Return each `address` that a server with these names can have."""
    ports = (str(port), "") if port == _DEFAULT_PORT else (str(port),)
    return frozenset(address({"host": host, "port": each}) for host in hosts if host for each in ports)


def listed_addresses(parameters: Parameters) -> list[str]:
    """Return the `address` of each host as the string names it, whether it resolves to no address or to several."""
    lists = {key: parameters.get(key, "").split(",") for key in _ADDRESS}
    count = max(map(len, lists.values()))
    # A single port applies to all hosts.
    return [address({key: each[index % len(each)] for key, each in lists.items()}) for index in range(count)]


def silent_addresses(parameters: Parameters, asked: Sequence[Parameters], heard: Sequence[Parameters]) -> list[str]:
    """Return the hosts that did not answer.

    A name's IPv4 and IPv6 addresses may be one host, but two addresses of one family count as two.
    """

    def name_and_family(server: Parameters) -> tuple[str, bool]:
        return address(server), ":" in server.get("hostaddr", "")

    def hides_a_host(server: Parameters) -> bool:
        if address(server) in names:
            return name_and_family(server) in families
        return list(map(name_and_family, asked)).count(name_and_family(server)) > 1

    names, families = set(map(address, heard)), set(map(name_and_family, heard))
    silent = [each for each in listed_addresses(parameters) if each not in names]
    hidden = [each for each in asked if each not in heard and hides_a_host(each)]
    return silent + [address({**each, "host": ""}) for each in hidden]


def each_server(parameters: Parameters) -> list[Parameters]:
    """Return the parameters for each address, whatever its role. Names that do not resolve are left out."""
    with suppress(psycopg.Error):
        attempts = conninfo_attempts({**parameters, "target_session_attrs": "any"})
        return [{key: str(value) for key, value in attempt.items()} for attempt in attempts]
    return [parameters]
