---
- name: Check cluster health before making changes
  ansible.builtin.import_tasks: guard.yml

- name: Check the upgrade
  ansible.builtin.import_tasks: upgrade_check.yml

- name: Run the release
  ansible.builtin.import_tasks: run.yml

- name: Wait until the node has rejoined the cluster
  ansible.builtin.import_tasks: guard.yml
