---
# Close the appliance's ports to strangers.
dependencies:
  - role: pg_appliance.cluster.appliance
