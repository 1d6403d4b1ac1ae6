"""Clusters that are stretched over zones: `appliance zones`, `zone_failover` and `appliance lost`."""
