"""Links to other clusters and to an arbiter in the cluster state (R25)."""
