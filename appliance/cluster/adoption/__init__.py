"""The adoption of running servers in the cluster state: its values, its log commands, and how they apply (R20)."""
