"""Physical replication slots that retain WAL (R15), and logical slots that survive a failover (R21)."""
