"""What a member's own `node.yml` decides about the protections. It is a part of the member's report."""

from typing import Literal

from appliance.frozen import frozen

PoolerHba = Literal["ours", "own", "none"]
"""The pg_hba rules that a member's PgBouncer applies: the cluster's, the operator's own, or none."""


@frozen
class HostSetup:
    plain_cluster: bool = False
    """Raft and replication reach beyond loopback without required TLS"""
    plain_api: bool = False
    """the node has a certificate, but its HTTP API reaches beyond loopback without it"""
    open_api: bool = False
    """every read of the HTTP API is answered without a token"""
    chosen: frozenset[str] = frozenset()
    """those of the keys tls, http.tls and http.open that the operator has set"""
