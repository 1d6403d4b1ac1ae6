---
# Run a PgBouncer that the node leads.
dependencies:
  - role: pg_appliance.cluster.appliance
