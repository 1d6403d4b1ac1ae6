"""The `tls` section of `node.yml`, and the files that the node derives from its `server_*` keys."""

from pathlib import Path

from pydantic import Field, StrictBool

from appliance.config.instances import SERVER_CA, SERVER_TLS
from appliance.config.parsers import AbsolutePath
from appliance.config.section import Section
from appliance.frozen import frozen


class TlsSection(Section):
    """The node's certificate (CN: its name, O: the cluster's), for the Raft port and for PostgreSQL."""

    ca: AbsolutePath = Field(description="the absolute path of the trusted CA certificates")
    cert: AbsolutePath = Field(description="an absolute path")
    key: AbsolutePath = Field(description="the absolute path of a key file with mode 0600")
    ca_key: AbsolutePath | None = Field(None, description="the absolute path of the CA's private key")
    required: StrictBool = Field(True, description="true, or false while TLS is being enabled member by member")
    server_ca: AbsolutePath | None = Field(
        default=None, description="the absolute path of the CAs of the server certificates"
    )
    server_cert: AbsolutePath | None = Field(
        default=None, description="the absolute path of the certificate for clients"
    )
    server_key: AbsolutePath | None = Field(
        default=None, description="the absolute path of its key, without a password"
    )

    @property
    def issuing_key(self) -> Path:
        """The path of the CA's private key, which this node may not have."""
        return self.ca_key or self.ca.with_name("ca.key")


@frozen
class ServerFiles:
    """What PostgreSQL, PgBouncer and HTTPS present, and what verifies them. Without those keys: the node's files."""

    cert: Path
    key: Path
    ca: Path
    """verifies the servers of this cluster; it never verifies a client or a member"""
    linked_ca: Path | None = None
    """the same with the CAs of all linked clusters; None without `tls.server_ca`"""


def server_files(tls: TlsSection, state_dir: Path) -> ServerFiles:
    if tls.server_ca is None:
        return ServerFiles(tls.cert, tls.key, tls.ca)
    directory = state_dir / SERVER_TLS
    # The chain and the key share one file, so that a reader never finds only one of them replaced.
    pair = directory / "server.pem"
    return ServerFiles(pair, pair, state_dir / SERVER_CA, directory / "linked-ca.crt")
