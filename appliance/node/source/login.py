"""The roles and passwords of a standby cluster. They are the source's, and the members use them for each other too."""

import re
from collections.abc import Iterator
from pathlib import Path

from appliance.cluster.addresses import split_address
from appliance.config.model import NodeConfig
from appliance.frozen import frozen, replace
from appliance.postgres.client.conninfo import conninfo
from appliance.postgres.config.credentials import REPLICATION_ROLE, REWIND_ROLE, Credentials, write_passwords
from appliance.postgres.util.errors import PostgresError

LINK_CA = "link.ca"
_FIELD = re.compile(r"((?:[^:\\]|\\.)*)(?::|$)")


@frozen
class Login:
    user: str
    rewind_user: str
    """empty if there is none"""
    passfile: Path
    name: str
    """the application_name at the source, which is not the name of any synchronous standby there"""
    ca: Path | None
    major: int
    linked: bool = False
    """the source is a linked site, whose configuration files are like a member's"""

    def conninfo(self, address: str, *, database: bool = False) -> str:
        host, port = split_address(address)
        user, dbname = (self.rewind_user, "postgres") if database else (self.user, "")
        return conninfo(
            host=host, port=port, user=user, passfile=self.passfile, dbname=dbname, application_name=self.name,
            ca=self.ca, major=self.major,
        )  # fmt: skip


def login_of(config: NodeConfig, major: int) -> Login:
    """Without `source_login`, use the appliance's own roles. A source that has followed this cluster has them."""
    section, name = config.source_login, f"{config.cluster}/{config.name}"
    if section is None:
        return Login(REPLICATION_ROLE, REWIND_ROLE, config.state_dir / "pgpass", name, None, major)
    return Login(section.user, section.rewind_user or "", config.state_dir / "source.pgpass", name, section.ca, major)


def linked_login(config: NodeConfig, major: int) -> Login:
    """A linked site has the same roles. Its CAs are kept in a file of their own, which only libpq reads."""
    name, directory = f"{config.cluster}/{config.name}", config.state_dir
    ca = (config.server_tls and config.server_tls.linked_ca) or directory / LINK_CA
    return Login(REPLICATION_ROLE, REWIND_ROLE, directory / "pgpass", name, ca, major, linked=True)


def refresh_passwords(config: NodeConfig) -> dict[str, str]:
    """Copy the passwords to a file that matches every host, and return them by role. Raises PostgresError."""
    section = config.source_login
    if section is None:
        return {}
    try:
        if section.passfile.stat().st_mode & 0o077:
            raise PostgresError(f"source_login.passfile: {section.passfile} is accessible to others; use mode 0600")
        entries = list(parse_passfile(section.passfile.read_text(encoding="utf-8-sig")))
        found = {
            role: password
            for role in filter(None, (section.user, section.rewind_user))
            if (password := next((secret for user, secret in entries if user in {role, "*"}), None))
        }
        for role in (role for role in (section.user, section.rewind_user) if role and role not in found):
            raise PostgresError(f"source_login.passfile: {section.passfile} has no line like *:*:*:{role}:PASSWORD")
        write_passwords(config.state_dir / "source.pgpass", found)
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not UTF-8"
        raise PostgresError(f"source_login.passfile: {section.passfile} cannot be read: {reason}") from error
    return found


def parse_passfile(text: str) -> Iterator[tuple[str, str]]:
    """Yield the user and password of each line: https://www.postgresql.org/docs/current/libpq-pgpass.html."""
    for line in text.split("\n"):
        fields = [re.sub(r"\\(.)", r"\1", field) for field in _FIELD.findall(line.rstrip("\r"))]
        if not line.startswith("#") and len(fields) > 4 and fields[4]:
            yield fields[3], fields[4]


def first_credentials(config: NodeConfig) -> Credentials:
    """Generate the passwords for after a promotion. Those of an appliance source are kept, so that it can follow."""
    passwords, new = refresh_passwords(config), Credentials.generate()
    replication, rewind = passwords.get(REPLICATION_ROLE, new.replication), passwords.get(REWIND_ROLE, new.rewind)
    return replace(new, replication=replication, rewind=rewind)
