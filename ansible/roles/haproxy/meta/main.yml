---
# Run HAProxy before the cluster.
dependencies:
  - role: pg_appliance.cluster.appliance
