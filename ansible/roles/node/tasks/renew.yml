---
- name: Guard the quorum
  ansible.builtin.import_tasks: guard.yml

- name: Ask the release whether it can run in this cluster
  ansible.builtin.command: "{{ node_release.path }}/bin/appliance upgrade check"
  changed_when: false
  when: appliance_guard | bool

- name: Run the release
  ansible.builtin.import_tasks: run.yml

- name: Wait until the node is back
  ansible.builtin.import_tasks: guard.yml
