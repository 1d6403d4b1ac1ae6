---
- name: Check the inventory
  ansible.builtin.import_playbook: parts/inventory.yml

- name: Install appliance_source beside what runs
  hosts: nodes
  become: true
  gather_subset: ["!all"]
  any_errors_fatal: true
  roles: [pg_appliance.cluster.common]
  tasks:
    - name: Guard the quorum, install, and see who is outdated
      ansible.builtin.include_role:
        name: pg_appliance.cluster.node
        tasks_from: "{{ step }}"
      loop: [guard, release, outdated]
      loop_control:
        loop_var: step

- name: Restart what is outdated
  ansible.builtin.import_playbook: parts/renew.yml
