"""Adopt a running server, or a Patroni or repmgr cluster, without copying its data (R20)."""
