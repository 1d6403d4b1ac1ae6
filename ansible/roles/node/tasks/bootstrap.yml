---
- name: Wait until all members have registered
  pg_appliance.cluster.status:
    wait_for: members
    timeout: 60
  register: node_met

- name: Wait for state format 2, which a standby cluster needs
  pg_appliance.cluster.status:
  register: node_format
  until: node_format.view.format | d(0) > 1
  retries: 30
  delay: 1
  when: appliance_config.standby_cluster | d({}, true) | length > 0

- name: Initialize the first primary, or copy the source of a standby cluster
  pg_appliance.cluster.operation:
    argv: [bootstrap, "--timeout={{ appliance_timeout }}s"]
  register: node_bootstrap
  when:
    - node_met.view.system_identifier == ''
    - inventory_hostname == (node_met.view.members | selectattr('kind', 'eq', 'data') | first).name
