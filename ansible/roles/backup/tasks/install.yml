---
- name: Check that there is only one repository
  ansible.builtin.assert:
    that: _appliance_backup_repository | length <= 1
    fail_msg: set only one of appliance_backup_path, _s3, _azure and _gcs
    quiet: true

- name: Install pgBackRest
  ansible.builtin.import_role:
    name: pg_appliance.cluster.common
    tasks_from: packages
  vars:
    common_packages: "{{ _appliance_packages.backup }}"

- name: Create the configuration directory
  ansible.builtin.file:
    path: "{{ _appliance_etc }}"
    state: directory
    owner: root
    group: root
    mode: "0755"

- name: Set up each repository
  ansible.builtin.include_tasks: repository.yml
  loop: "{{ ['first', 'second'] if _appliance_second_repository else ['first'] }}"
  loop_control:
    loop_var: backup_name
