---
# Give the kernel's watchdog to the guard.
dependencies:
  - role: pg_appliance.cluster.appliance
