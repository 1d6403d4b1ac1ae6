---
- name: Check the inventory
  ansible.builtin.import_playbook: parts/inventory.yml

- name: Show the cluster
  hosts: nodes
  become: true
  gather_facts: false
  roles: [pg_appliance.cluster.appliance]
  tasks:
    - name: Ask every node
      ansible.builtin.command: "{{ _appliance_command }} status"
      register: found
      changed_when: false
      check_mode: false

    - name: Show what the first one says
      ansible.builtin.debug:
        var: found.stdout_lines
      when: inventory_hostname == ansible_play_hosts[0]
