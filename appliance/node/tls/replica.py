"""The TLS settings of the Raft port."""

from appliance.config.tls import TlsSection
from raft import Tls


def replica_tls(section: TlsSection | None) -> Tls | None:
    return None if section is None else Tls(section.ca, section.cert, section.key, required=section.required)
