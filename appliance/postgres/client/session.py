"""Open the superuser's session in a database of the local server, whatever its name, encoding and login trigger."""

from contextlib import closing, suppress
from pathlib import Path

from psycopg.conninfo import conninfo_to_dict

from appliance.postgres.client.connection import SqlConnection
from appliance.postgres.client.conninfo import keywords, version_options
from appliance.postgres.config.unix_socket import socket_file
from appliance.postgres.util.errors import PostgresError

_NAMES = "SELECT datname, encode(convert_to(datname, 'SQL_ASCII'), 'hex') FROM pg_database"


def open_session(conninfo: str, until_s: float, *, plain: bool = False) -> SqlConnection:
    return log_in(login_of(conninfo, until_s), until_s, plain=plain)


def login_of(conninfo: str, until_s: float) -> dict[str, str]:
    """Add the options of the server's version, and spell the database as it is stored.

    A login does not convert the name, so one that was created in another encoding is found only by its bytes.
    """
    login = {key: str(value) for key, value in conninfo_to_dict(conninfo).items()}
    options = (f"-c {each}" for each in version_options(_major(login)))
    login["options"] = " ".join((*options, login.get("options", "")))
    if not login["dbname"].isascii():
        home = {**login, "dbname": "postgres", "replication": "false"}
        with suppress(PostgresError), closing(log_in(home, until_s)) as wire:  # otherwise the login reports its error
            stored = [raw for name, raw in wire.ask(_NAMES, (), until_s) if name == login["dbname"]]
            if len(stored) == 1:
                login["dbname"] = bytes.fromhex(stored[0] or "").decode(errors="surrogateescape")
    return login


def log_in(login: dict[str, str], until_s: float, *, plain: bool = False, inherits: bool = False) -> SqlConnection:
    wire = SqlConnection.connect(keywords(login), until_s, plain=plain, inherits=inherits)
    if wire.server_encoding == "SQL_ASCII":  # one name that is not UTF-8 would fail a whole query
        wire.ask("SET client_encoding = SQL_ASCII", (), until_s)
    return wire


def _major(login: dict[str, str]) -> int:
    """Read the version before a login trigger can run; 0 if unknown. The socket's lock file names the directory."""
    with suppress(OSError, ValueError, LookupError):
        lock = Path(f"{socket_file(Path(login['host']), int(login['port']))}.lock")
        return int(Path(lock.read_text().splitlines()[1], "PG_VERSION").read_text())
    return 0
