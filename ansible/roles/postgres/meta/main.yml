---
# Install PostgreSQL without a cluster.
dependencies:
  - role: pg_appliance.cluster.appliance
