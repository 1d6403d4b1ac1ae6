---
# Write what Prometheus and Grafana need.
dependencies:
  - role: pg_appliance.cluster.appliance
