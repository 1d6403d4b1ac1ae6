---
- name: Read node.yml
  ansible.builtin.slurp:
    src: "{{ _appliance_file }}"
  register: exporters_node_file
  no_log: true

# The state directory above it stays private. Only the exporter's unit has it mounted elsewhere.
- name: Let the exporter enter the socket directory
  ansible.builtin.file:
    path: "{{ exporters_socket_dir }}"
    mode: o+x
  when: exporters_socket_dir.startswith(appliance_state_dir ~ '/')

# A standby cannot run this, and gets the role from the primary. The role has no password.
- name: Create a role that can only monitor
  ansible.builtin.command:
    argv: [runuser, -u, "{{ _appliance_owner }}", --, "{{ _appliance_bin_dir }}/psql", -XAt, --set=ON_ERROR_STOP=1,
           "--host={{ exporters_socket_dir }}", "--port={{ exporters_postgres_port }}", --username=postgres, postgres]
    chdir: /
    stdin: |
      SET default_transaction_read_only = off;
      SELECT 'CREATE ROLE appliance_exporter LOGIN CONNECTION LIMIT 5 IN ROLE pg_monitor',
             'GRANT CONNECT ON DATABASE postgres TO appliance_exporter'
      WHERE to_regrole('appliance_exporter') IS NULL AND NOT pg_is_in_recovery() \gexec
  register: exporters_role
  changed_when: "'CREATE ROLE' in exporters_role.stdout"
  failed_when: exporters_role.rc != 0 and appliance_guard | bool

- name: List the exporter's collectors
  ansible.builtin.command: prometheus-postgres-exporter --help
  register: exporters_help
  changed_when: false
  failed_when: false
  check_mode: false
