---
# Install pgBackRest and give the node access to the backup repository.
dependencies:
  - role: pg_appliance.cluster.appliance
