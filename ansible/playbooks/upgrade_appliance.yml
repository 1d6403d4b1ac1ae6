---
- name: Check the inventory
  ansible.builtin.import_playbook: parts/inventory.yml

- name: Install appliance_source next to the running release
  hosts: nodes
  become: true
  gather_subset: ["!all"]
  any_errors_fatal: true
  roles: [pg_appliance.cluster.common]
  tasks:
    - name: Check cluster health, install the release and find outdated nodes
      ansible.builtin.include_role:
        name: pg_appliance.cluster.node
        tasks_from: "{{ step }}"
      loop: [guard, release, commit_wait, outdated, choices]
      loop_control:
        loop_var: step

- name: Restart outdated node processes
  ansible.builtin.import_playbook: parts/renew.yml
