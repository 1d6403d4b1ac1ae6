"""`--keep-current`: the kept member follows the new version by logical replication (R31)."""
