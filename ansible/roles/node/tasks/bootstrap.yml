---
- name: Wait until all members have registered
  pg_appliance.cluster.status:
    node_file: "{{ _appliance_file }}"
    wait_for: members
    timeout: 60
  register: node_met

- name: Link the new cluster to the other site
  ansible.builtin.include_tasks: link.yml
  when: node_initializes and (appliance_standby_of != '' or groups.peer_site | d([]) | length > 0)

- name: Look for backups of this cluster
  ansible.builtin.include_tasks: backups.yml
  when:
    - node_initializes and _appliance_wanted.backup
    - appliance_standby_of == '' and not appliance_config.standby_cluster | d(none)

- name: Initialize the first primary, restore it, or copy the source of a standby cluster
  pg_appliance.cluster.operation:
    node_file: "{{ _appliance_file }}"
    argv: "{{ ['bootstrap'] + _appliance_timeout + node_source }}"
  vars:
    node_source: >-
      {{ node_restore_arguments if _appliance_restores | d(false)
         else ['--standby-of', appliance_standby_of] if appliance_standby_of else [] }}
  register: node_bootstrap
  when: node_initializes

- name: Wait until the first primary has set up Citus
  pg_appliance.cluster.status:
    node_file: "{{ _appliance_file }}"
    wait_for: "{{ 'citus' if appliance_citus_group | int != 0 else 'registered' }}"
    timeout: 120
  when: node_initializes and _appliance_citus
