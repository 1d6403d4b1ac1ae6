---
all:
  vars:
    ansible_python_interpreter: /usr/bin/python3
    appliance_cluster: shop
    appliance_node:
      http: {tls: true, open: health}  # HTTPS; only health checks need no token
    appliance_firewall: true
    appliance_firewall_clients: [10.0.0.128/25]  # the operators' network
    appliance_sysctl: {vm.overcommit_memory: 2, vm.overcommit_ratio: 90}
    appliance_backup_path: /mnt/backup
    appliance_backup_cipher_pass: "{{ vault_backup_passphrase }}"
    appliance_prometheus: true
    appliance_alertmanager_config:
      route: {receiver: on-call, group_by: [scope]}
      receivers:
        - name: on-call
          webhook_configs: [{url: "http://alerts.example.com:8080/postgres"}]
nodes:
  hosts:
    pg1: {ansible_host: 10.0.0.11}
    pg2: {ansible_host: 10.0.0.12}
    pg3: {ansible_host: 10.0.0.13}
routers:
  hosts:
    app1: {ansible_host: 10.0.0.21}
monitoring:
  hosts:
    mon1: {ansible_host: 10.0.0.31}
