"""A standby cluster in the cluster state and configuration (R24)."""
