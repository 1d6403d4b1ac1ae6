"""What a cluster knows of other clusters: linked sites, Citus groups and a standby cluster's source."""
