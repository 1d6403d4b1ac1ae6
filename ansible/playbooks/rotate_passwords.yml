---
- name: Find the roles
  ansible.builtin.import_playbook: parts/roles.yml

- name: Make new passwords
  hosts: "{{ groups.nodes_primary | d(['nodes_asked']) }}"
  become: true
  gather_facts: false
  tasks:
    - name: Guard the quorum
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: guard

    - name: Rotate them; they never leave the nodes
      pg_appliance.cluster.operation:
        argv: "{{ ['passwords', 'rotate'] + (['--application'] if appliance_rotate_application | bool else []) }}"
