---
- name: Wait for the members
  pg_appliance.cluster.status:
    wait_for: members
    timeout: 60
  register: node_met

- name: Make the first data directory
  pg_appliance.cluster.operation:
    argv: [bootstrap, "--timeout={{ appliance_timeout }}s"]
  register: node_bootstrap
  when:
    - node_met.view.system_identifier == ''
    - inventory_hostname == (node_met.view.members | selectattr('kind', 'eq', 'data') | first).name
