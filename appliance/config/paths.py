"""Default paths of a node. Every command imports this module, so it must import nothing slow."""

from pathlib import Path

DEFAULT_STATE_DIR = Path("/var/lib/appliance")
SOCKET = "run/api.sock"
"""Relative to the state directory."""
SERVER_TLS = "server-tls"
SERVER_CA = f"{SERVER_TLS}/ca.crt"
