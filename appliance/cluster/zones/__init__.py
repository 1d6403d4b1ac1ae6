"""Zones in the cluster state and configuration (R23)."""
