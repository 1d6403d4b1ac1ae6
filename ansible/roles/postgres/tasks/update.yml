---
- name: Update the packages with apt
  ansible.builtin.apt:
    name: "{{ _appliance_postgres_packages }}"
    state: latest
    only_upgrade: true
    update_cache: true
    policy_rc_d: 101
  when: _appliance_debian

- name: Update the packages with dnf
  ansible.builtin.dnf:
    name: "{{ _appliance_postgres_packages }}"
    state: latest
    update_only: true
  when: not _appliance_debian

- name: Check whether the running postgres binary was replaced, in this run or earlier
  ansible.builtin.shell: readlink "/proc/$(head -n 1 {{ appliance_data_dir | quote }}/postmaster.pid)/exe"
  register: postgres_program
  changed_when: false
  check_mode: false

- name: Restart PostgreSQL (a primary switches over first)
  pg_appliance.cluster.operation:
    node_file: "{{ _appliance_file }}"
    argv: "{{ ['restart', inventory_hostname, '--rolling', '--reason=minor update'] + _appliance_timeout }}"
  when: postgres_program.stdout.endswith('(deleted)')
