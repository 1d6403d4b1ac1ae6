"""The files that the node derives from `tls.server_ca`, `tls.server_cert` and `tls.server_key`."""

from pathlib import Path

from appliance.config.paths import SERVER_CA, SERVER_TLS
from appliance.config.tls import TlsSection
from appliance.frozen import frozen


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
