---
# SELinux lets logrotate change only files of a log type, in a directory of such a type.
- name: Install semanage
  ansible.builtin.import_role:
    name: pg_appliance.cluster.common
    tasks_from: packages
  vars:
    common_packages: [policycoreutils-python-utils]

- name: List the local file contexts
  ansible.builtin.command: semanage fcontext --list --locallist
  register: postgres_contexts
  changed_when: false

- name: Label the state directory and PostgreSQL's log as logs
  ansible.builtin.command:
    argv: [semanage, fcontext, --add, --type, var_log_t, "{{ postgres_log_pattern }}"]
  vars:
    postgres_log_pattern: "{{ appliance_state_dir }}(/postgres[.]log.*)?"
  when: postgres_log_pattern not in postgres_contexts.stdout
  changed_when: true
  throttle: "{{ _appliance_throttle }}"

- name: Create the state directory, so that it can be labelled
  ansible.builtin.file:
    path: "{{ appliance_state_dir }}"
    state: directory
    owner: "{{ _appliance_owner }}"
    group: "{{ _appliance_owner }}"
    mode: "0700"

- name: Apply the labels
  ansible.builtin.command:
    argv: [find, "{{ appliance_state_dir }}", -maxdepth, "1", "(", -path, "{{ appliance_state_dir }}", -o,
           -name, postgres.log*, ")", -exec, restorecon, -v, "{}", +]
  register: postgres_labelled
  changed_when: postgres_labelled.stdout != ''
