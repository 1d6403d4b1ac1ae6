"""The arbiter's directory: its key, and one file with its links and its record."""

import fcntl
import json
import os
from collections.abc import Mapping
from dataclasses import field
from datetime import UTC, datetime, timedelta
from pathlib import Path

from appliance.cluster.json_values import from_json, to_json
from appliance.cluster.links.values import Authorities, Link
from appliance.cluster.values import Position
from appliance.features.link.wire import Identity
from appliance.features.sites.rules.arbitration import Record
from appliance.frozen import frozen
from appliance.postgres.util.files import read_text, write_atomically
from raft import certificates

_FORMAT = 1
_LIFE = timedelta(days=100 * 365)
"""Its CA signs nothing else, and the sites identify the arbiter by it, so a renewal would protect nothing."""


@frozen
class Stored:
    format: int = _FORMAT
    links: Mapping[str, Link] = field(default_factory=dict)
    record: Record = field(default_factory=Record)
    position: Position | None = None
    """the holder's, a few seconds old"""
    version: int = 0
    """orders the arbiter's cards"""
    system_identifier: str = ""
    """under which `position` counts; a major upgrade changes it"""


class Store:
    def __init__(self, directory: Path, name: str) -> None:
        """Create what is missing, and lock the directory for this process. Raises OSError or ValueError."""
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            fcntl.flock(os.open(directory, os.O_RDONLY | os.O_DIRECTORY), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise ValueError(f"{directory} is in use by another arbiter") from None
        self._file, pem = directory / "state.json", directory / "identity.pem"
        self.identity, self.authorities = Identity(pem, pem), _identity(pem, name)
        self.value = self._load()

    def _load(self) -> Stored:
        try:
            text = read_text(self._file)
            stored: Stored = Stored() if text is None else from_json(Stored, json.loads(text))
        except ValueError as error:
            raise ValueError(
                f"{self._file} is damaged ({error}); remove it, and both sites tell the term again"
            ) from None
        if stored.format > _FORMAT:
            raise ValueError(f"{self._file} is from a newer version of pg-appliance; install that")
        return stored

    def write(self, stored: Stored) -> None:
        """Return once the value is on disk. Raises OSError."""
        if stored != self.value:
            write_atomically(self._file, json.dumps(to_json(stored)))
            self.value = stored


def _identity(path: Path, name: str) -> Authorities:
    if not path.exists():
        now, key = datetime.now(UTC), certificates.new_key()
        ca = certificates.make_authority(
            name, key=certificates.new_key(), serial=certificates.new_serial(), now=now, valid_for=_LIFE
        )
        own = certificates.issue(
            ca, name, key.public_key(), hosts=(), serial=certificates.new_serial(), now=now, valid_for=_LIFE
        )
        write_atomically(
            path, (certificates.certificates_to_pem((own, ca.certificate)) + certificates.key_to_pem(key)).decode()
        )
    try:
        authority = certificates.certificates_from_pem(path.read_bytes())[-1]
        subject = certificates.subject_of(authority)
    except certificates.CertificateError as error:
        raise ValueError(f"{path}: {error}") from None
    if subject.cluster != name:
        raise ValueError(f"{path} belongs to the arbiter {subject.cluster}, not to {name}; correct name or state_dir")
    return Authorities(name, (subject.member,), certificates.certificates_to_pem((authority,)).decode())
