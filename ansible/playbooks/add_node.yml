---
# Add the new host to the group `nodes` first. A replacement for a dead host may reuse its name and address.
- name: Check that there is a cluster to join
  ansible.builtin.import_playbook: parts/roles.yml

- name: Add the new hosts to the cluster
  ansible.builtin.import_playbook: site.yml
  vars:
    _appliance_adds_members: true # the cluster configuration stays as it is
