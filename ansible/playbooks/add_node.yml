---
# Put the new host into the group `nodes` first; one that replaces a dead host may have its name and address.
- name: Check that there is a cluster to join
  ansible.builtin.import_playbook: parts/roles.yml

- name: Make every host of the inventory a member
  ansible.builtin.import_playbook: site.yml
