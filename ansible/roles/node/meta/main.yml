---
# Install and start a node, and make it a member.
dependencies:
  - role: pg_appliance.cluster.appliance
