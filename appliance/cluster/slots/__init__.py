"""Logical replication slots in the cluster state and in the cluster configuration (R21)."""
