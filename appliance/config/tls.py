"""The `tls` section of `node.yml`."""

from pathlib import Path

from pydantic import Field, StrictBool

from appliance.config.parsers import AbsolutePath
from appliance.config.tags import Section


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
