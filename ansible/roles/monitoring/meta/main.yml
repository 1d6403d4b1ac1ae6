---
# Write the files for Prometheus and Grafana. With appliance_prometheus, also run Prometheus.
dependencies:
  - role: pg_appliance.cluster.appliance
