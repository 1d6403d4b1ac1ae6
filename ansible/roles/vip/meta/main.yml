---
# Let the node move virtual IPs.
dependencies:
  - role: pg_appliance.cluster.appliance
