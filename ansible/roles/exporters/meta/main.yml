---
# Restrict the cluster's ports to members and allowed clients.
dependencies:
  - role: pg_appliance.cluster.appliance
