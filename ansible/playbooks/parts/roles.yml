---
- name: Check the inventory
  ansible.builtin.import_playbook: inventory.yml

# Group the hosts by their current role: nodes_primary, nodes_standby and nodes_witness.
# In a standby cluster, nodes_primary contains the standby leader.
# The group nodes_asked contains one responding node, which runs the cluster-wide commands.
- name: Find the current role of each member
  hosts: nodes
  become: true
  gather_facts: false
  tasks:
    - name: Get the cluster status
      pg_appliance.cluster.status:
      register: found
      ignore_unreachable: true

    - name: Check that at least one node reports a quorum
      ansible.builtin.assert:
        that: answering | length > 0
        fail_msg: no node reports a quorum; run status.yml for details
        quiet: true
      when: not (ansible_check_mode and node_release is defined)

    - name: Group the hosts by role
      ansible.builtin.add_host:
        name: "{{ item.name }}"
        groups: >-
          {{ ['nodes_' ~ item.role.replace('standby_leader', 'primary').split('_')[-1]]
             + (['nodes_asked'] if item.name == answering[0].node else []) }}
      loop: "{{ answering[0].members | d([]) | selectattr('name', 'in', groups.nodes) | list }}"
      loop_control:
        label: "{{ item.name }}: {{ item.role }}"
      changed_when: false
  vars:
    answering: >-
      {{ ansible_play_hosts | reject('eq', appliance_remove | d('')) | map('extract', hostvars, 'found')
         | map(attribute='view', default={}) | select | selectattr('quorum') | list }}
