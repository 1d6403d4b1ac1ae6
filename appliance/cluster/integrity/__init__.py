"""Damaged pages in the cluster state (R29)."""
