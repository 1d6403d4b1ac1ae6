---
- name: Check the inventory
  ansible.builtin.import_playbook: inventory.yml

# Groups by the roles of this moment: nodes_primary, nodes_standby, nodes_witness; nodes_asked is one that answers.
- name: Ask the nodes for their roles
  hosts: nodes
  become: true
  gather_facts: false
  tasks:
    - name: Ask for the cluster
      pg_appliance.cluster.status:
      register: found
      ignore_unreachable: true

    - name: Check that somebody knows it
      ansible.builtin.assert:
        that: answering | length > 0
        fail_msg: no node answers with a quorum; see status.yml
        quiet: true
      when: not (ansible_check_mode and node_release is defined)

    - name: Note the roles
      ansible.builtin.add_host:
        name: "{{ item.name }}"
        groups: >-
          {{ ['nodes_' ~ item.role.split('_')[-1]] + (['nodes_asked'] if item.name == answering[0].node else []) }}
      loop: "{{ answering[0].members | d([]) | selectattr('name', 'in', groups.nodes) | list }}"
      loop_control:
        label: "{{ item.name }}: {{ item.role }}"
      changed_when: false
  vars:
    answering: >-
      {{ ansible_play_hosts | reject('eq', appliance_remove | d('')) | map('extract', hostvars, 'found')
         | map(attribute='view', default={}) | select | selectattr('quorum') | list }}
