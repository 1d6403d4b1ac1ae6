---
- name: Set up backups
  ansible.builtin.include_tasks: install.yml
  when: _appliance_wanted.backup

- name: Keep the repositories in node.yml while the cluster needs them
  when: backup_removes_first or backup_removes_second
  block:
    - name: Get the cluster status
      pg_appliance.cluster.status:
        node_file: "{{ _appliance_file }}"
      register: backup_status

    - name: Check that backups are disabled
      ansible.builtin.assert:
        that: not backup_status.view.backup | d(none)
        fail_msg: >-
          backups are enabled, but the inventory has no repository: set appliance_backup_path or appliance_backup_s3,
          or first run `appliance config set backup.enabled=false`
        quiet: true
      when: backup_removes_first

    - name: Check that the second repository is disabled
      ansible.builtin.assert:
        that: not backup_status.view.backup.second | d(none)
        fail_msg: >-
          the second backup repository is enabled, but the inventory has none: set appliance_backup_second,
          or first run `appliance config set backup.second=false`
        quiet: true
      when: backup_removes_second

- name: Delete the secrets of production's repository from a staging copy
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop: ["{{ _appliance_backup_secrets }}", "{{ appliance_state_dir }}/backup"]
  when: appliance_staging_of != '' and not _appliance_backup
