---
- name: Check every outdated node before the first one restarts
  hosts: "{{ groups.nodes_outdated | d(['!all']) }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check the upgrade
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: upgrade_check

- name: Restart outdated node processes, one at a time
  hosts: "{{ groups.nodes_outdated | d(['!all']) }}"
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Restart the node process
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: renew
