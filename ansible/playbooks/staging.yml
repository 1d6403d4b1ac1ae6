---
- name: Check the inventory
  ansible.builtin.import_playbook: parts/inventory.yml

- name: Remove the previous staging copy
  hosts: nodes
  become: true
  gather_subset: ["!all"]
  any_errors_fatal: true
  # This role refuses a host whose node.yml is not that of a staging copy.
  roles: [pg_appliance.cluster.common]
  pre_tasks:
    - name: Check that this inventory describes a staging copy
      ansible.builtin.assert:
        that:
          - appliance_staging_of | d('') not in ['', appliance_cluster | d('main')]
          - ansible_play_hosts_all | length == groups.nodes | length
        fail_msg: >-
          set appliance_staging_of to production's cluster name, and appliance_cluster to another name; do not use
          --limit
        quiet: true
  tasks:
    - name: Check that the inventory has a repository
      ansible.builtin.assert:
        that: _appliance_backup_repository | length > 0
        fail_msg: set production's appliance_backup_path, _s3, _azure or _gcs, and its secrets
        quiet: true

    - name: Check that the repository and the masking file are there, and delete the previous copy
      ansible.builtin.include_role:
        name: pg_appliance.cluster.staging
        tasks_from: remove

- name: Restore the copy
  ansible.builtin.import_playbook: restore.yml

- name: Take production's repository out of node.yml
  ansible.builtin.import_playbook: site.yml

- name: Give the routers new tokens
  ansible.builtin.import_playbook: routers.yml
  when: groups.routers | d([]) | length > 0
