---
# Install and start the arbiter of two linked sites, on a host without PostgreSQL.
dependencies:
  - role: pg_appliance.cluster.appliance
