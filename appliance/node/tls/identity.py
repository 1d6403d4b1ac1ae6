"""The identity key, with which a host proves that a new certificate key is its own (docs/safety/access.md).

It is stored beside the Raft journal, so every member that can vote has it. It never expires.
"""

from contextlib import suppress
from pathlib import Path

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from appliance.node.tls.certificates import write_secret

FILE = "identity.key"


class Identity:
    def __init__(self, raft_dir: Path) -> None:
        """Load the key. Create a new one if the file is missing or damaged. Raises OSError."""
        self._key = _load(raft_dir / FILE)
        self.public = self._key.public_key().public_bytes_raw().hex()

    def sign(self, cluster: str, member: str, key: str) -> str:
        return self._key.sign(_statement(cluster, member, key)).hex()


def is_signed(identity: str, signature: str, cluster: str, member: str, key: str) -> bool:
    try:
        public = Ed25519PublicKey.from_public_bytes(bytes.fromhex(identity))
        public.verify(bytes.fromhex(signature), _statement(cluster, member, key))
    except (InvalidSignature, ValueError):
        return False
    return True


def _load(path: Path) -> Ed25519PrivateKey:
    with suppress(FileNotFoundError, ValueError):
        return Ed25519PrivateKey.from_private_bytes(bytes.fromhex(path.read_text()))
    key = Ed25519PrivateKey.generate()
    write_secret(path, f"{key.private_bytes_raw().hex()}\n")
    return key


def _statement(cluster: str, member: str, key: str) -> bytes:
    return f"pg-appliance member key\n{cluster}\n{member}\n{key}".encode()
