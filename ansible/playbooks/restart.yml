---
- name: Find the current primary and standbys
  ansible.builtin.import_playbook: parts/roles.yml

# The cluster orders the restarts itself, because some parameters need the primary to restart first.
# The rolling restart continues if this run is interrupted.
- name: Restart PostgreSQL, one member at a time
  hosts: nodes_asked
  become: true
  gather_facts: false
  serial: 1 # Citus groups switch over one at a time
  tasks:
    - name: Check cluster health before making changes
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: guard

    - name: Run a rolling restart, with a switchover if needed
      pg_appliance.cluster.operation:
        node_file: "{{ _appliance_file }}"
        argv: "{{ ['restart', '--rolling', '--reason=ansible'] + _appliance_timeout + members }}"
      vars:
        members: >-
          {{ node_status.view.members | selectattr('port') | map(attribute='name')
             | intersect(query('inventory_hostnames', ansible_limit | d('nodes'))) }}
      when: members | length > 0
