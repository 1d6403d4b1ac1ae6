"""The generated passwords of all managed roles: one file of mode 0600, and a passfile for libpq."""

import json
from collections.abc import Mapping
from dataclasses import asdict, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from secrets import token_urlsafe
from typing import Self

from appliance.frozen import frozen, replace
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import write_atomically, write_if_changed

REPLICATION_ROLE = "appliance_replication"
REWIND_ROLE = "appliance_rewind"
PASSFILE = "pgpass"
METRICS_ROLE = "appliance_metrics"
"""It has no password, and exists only once a member has custom metrics."""
EXPORTER_ROLE = "appliance_exporter"
APPLICATION_KEY = ""
"""Stands for the role of `bootstrap.application`, whose name is not stored here."""
_ENTROPY_BYTES = 24
_OPTIONAL_KEYS = {"roles", "replication_rotated_at", "roles_set_at"}


def new_password() -> str:
    return token_urlsafe(_ENTROPY_BYTES)


@frozen
class Credentials:
    """Identical on every member, because roles and their passwords are replicated."""

    replication: str = field(repr=False)
    rewind: str = field(repr=False)
    application: str | None = field(default=None, repr=False)
    rotated_at: str = field(default="", repr=False)
    """RFC 3339 in UTC; the latest credentials win. Empty if they have never been rotated."""
    roles: Mapping[str, str] = field(default_factory=dict, repr=False, hash=False)
    """the passwords of declared roles"""
    replication_rotated_at: str = field(default="", repr=False)
    """the last rotation of the first two passwords; empty if there was none since 0.5.0"""
    roles_set_at: Mapping[str, str] = field(default_factory=dict, repr=False, hash=False)
    """when each application's password was set; missing if that was at the bootstrap, or before 0.7.0"""

    @classmethod
    def generate(cls, *, application: bool = False) -> Self:
        return cls(new_password(), new_password(), new_password() if application else None)

    def stamped(self) -> Self:
        """Return them with a later timestamp, even if the clock has gone back."""
        at = datetime.now(UTC)
        if self.rotated_at:
            at = max(at, datetime.fromisoformat(self.rotated_at) + timedelta(seconds=1))
        return replace(self, rotated_at=at.isoformat(timespec="microseconds"))

    def stamped_after(self, old: Self) -> Self:
        """Return them stamped, with that time for each application's password that differs from `old`."""
        new, before = self.stamped(), old.of_applications()
        set_at = {
            role: old.roles_set_at.get(role, "") if before.get(role) == password else new.rotated_at
            for role, password in self.of_applications().items()
        }
        return replace(new, roles_set_at={role: at for role, at in set_at.items() if at})

    def of_applications(self) -> dict[str, str]:
        return {**self.roles, **({APPLICATION_KEY: self.application} if self.application else {})}

    def by_role(self, application_user: str | None) -> dict[str, str]:
        """Return the applications' passwords. The role of `bootstrap.application` keeps its own if it is declared."""
        return {**self.roles, **({application_user: self.application} if application_user and self.application else {})}

    @classmethod
    def load(cls, path: Path) -> Self | None:
        """Return None if the file does not exist. Raise PostgresError if it cannot be read or parsed."""
        try:
            return cls.from_json(json.loads(path.read_text(encoding="utf-8")))
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            raise PostgresError(
                f"{path} cannot be read: {error}; copy the file from another member, where it is identical"
            ) from error

    def store(self, path: Path) -> None:
        write_atomically(path, json.dumps(self.to_json()) + "\n")

    def to_json(self) -> dict[str, object]:
        return {key: value for key, value in asdict(self).items() if value or key not in _OPTIONAL_KEYS}

    @classmethod
    def from_json(cls, document: object) -> Self:
        """Validate credentials from a peer or a file. Raises ValueError."""
        match document:
            case {
                "replication": str(replication),
                "rewind": str(rewind),
                "application": str() | None as application,
                **more,
            }:
                roles = more.get("roles", {})
                if not isinstance(roles, Mapping) or not all(map(_is_password, roles.values())):
                    raise ValueError("invalid credentials: 'roles' must map names to printable ASCII strings")
                rotated_at, replication_at = (
                    str(more.get(key, "")) for key in ("rotated_at", "replication_rotated_at")
                )
                set_at = more.get("roles_set_at", {})
                if not isinstance(set_at, Mapping) or not all(isinstance(at, str) for at in set_at.values()):
                    raise ValueError("invalid credentials: 'roles_set_at' must map names to times")
                return cls(replication, rewind, application, rotated_at, dict(roles), replication_at, dict(set_at))
            case _:
                raise ValueError("invalid credentials: 'replication', 'rewind' and 'application' must be strings")


def _is_password(value: object) -> bool:
    return isinstance(value, str) and bool(value) and value.isascii() and value.isprintable()


def write_passfile(path: Path, credentials: Credentials) -> bool:
    return write_if_changed(path, passfile_text(credentials))


def passfile_text(credentials: Credentials) -> str:
    return _lines({REPLICATION_ROLE: credentials.replication, REWIND_ROLE: credentials.rewind})


def passfile_in_transition(old: Credentials, new: Credentials) -> str:
    """Return the passfile to write before credentials.json, so that a crash leaves no contradiction.

    libpq uses the first line that matches.
    """
    return passfile_text(old) + passfile_text(new)


def contradicts_passfile(credentials: Credentials, path: Path) -> bool:
    """Return whether the passfile has another replication password. A missing or unreadable one contradicts nothing."""
    try:
        lines = path.read_text(encoding="utf-8").splitlines(keepends=True)
    except (OSError, ValueError):
        return False
    stored = [line for line in lines if line.startswith(f"*:*:*:{REPLICATION_ROLE}:") and line.endswith("\n")]
    return bool(stored) and _lines({REPLICATION_ROLE: credentials.replication}) not in stored


def write_passwords(path: Path, roles: Mapping[str, str]) -> bool:
    """Write the file for `passfile=` and return whether it changed. libpq ignores it unless its mode is 0600."""
    return write_if_changed(path, _lines(roles))


def _lines(roles: Mapping[str, str]) -> str:
    return "".join(f"*:*:*:{role}:{_escaped(secret)}\n" for role, secret in roles.items())


def _escaped(secret: str) -> str:
    return secret.replace("\\", "\\\\").replace(":", "\\:")
