---
- name: Enable backups if the inventory has a repository
  hosts: "{{ groups.nodes_asked | d(['!all']) }}"
  become: true
  gather_facts: false
  serial: 1 # Citus groups switch over one at a time
  roles: [pg_appliance.cluster.appliance]
  tasks:
    - name: Enable backups, restart PostgreSQL for archive_mode, and wait for the first backup
      pg_appliance.cluster.backup:
        node_file: "{{ _appliance_file }}"
        second: "{{ _appliance_second_enabled }}"
        timeout: "{{ appliance_timeout }}"
        overwrite: "{{ appliance_config_overwrite }}"
      when: _appliance_backup_enabled and appliance_guard | bool and not _appliance_adds_members | d(false)
