---
- name: Install PgBouncer
  ansible.builtin.import_role:
    name: pg_appliance.cluster.common
    tasks_from: packages
  vars:
    common_packages: "{{ _appliance_packages.pgbouncer }}"

- name: Disable the service of the new package, which would take port 6432 at the next boot
  ansible.builtin.systemd_service:
    name: pgbouncer
    enabled: false
  throttle: 1
  when: appliance_instance | bool and 'pgbouncer' not in common_host.packages and not ansible_check_mode

- name: Generate the PgBouncer configuration
  ansible.builtin.command: "{{ _appliance_command }} config pgbouncer"
  register: pgbouncer_text
  changed_when: false
  failed_when: pgbouncer_text.rc != 0 and not ansible_check_mode
  check_mode: false

- name: Write pgbouncer.ini
  ansible.builtin.copy:
    dest: "{{ _appliance_etc }}/pgbouncer.ini"
    content: |
      ; Written by pg_appliance.cluster.
      {{ pgbouncer_text.stdout }}
      {% for name, value in appliance_pgbouncer_settings.items() %}
      {{ name }} = {{ value }}{{ (', ' ~ pgbouncer_tracked) * (name == 'track_extra_parameters' and pgbouncer_tracks) }}
      {% endfor %}
    group: "{{ _appliance_owner }}"
    mode: "0640"
  diff: false # an old or a new setting may be a secret
  register: pgbouncer_file

- name: Read the settings of the running PgBouncer
  ansible.builtin.command: >-
    timeout 30 runuser -u {{ _appliance_owner }} -- {{ _appliance_bin_dir }}/psql -XAtw -U pgbouncer -c 'SHOW CONFIG'
    -h {{ appliance_state_dir | quote }}/pgbouncer -p {{ appliance_node.pgbouncer.port | d(appliance_pgbouncer_port) }}
  register: pgbouncer_running
  changed_when: false
  failed_when: false
  check_mode: false
  no_log: true
  when: pgbouncer_tracks

- name: Read PgBouncer's systemd unit
  ansible.builtin.slurp:
    src: /etc/systemd/system/pgbouncer{{ _appliance_suffix }}.service
  register: pgbouncer_old
  failed_when: false

- name: Write PgBouncer's systemd unit
  ansible.builtin.template:
    src: pgbouncer.service.j2
    dest: /etc/systemd/system/pgbouncer{{ _appliance_suffix }}.service
    mode: "0644"
  register: pgbouncer_unit

- name: Run PgBouncer
  ansible.builtin.systemd_service:
    name: pgbouncer{{ _appliance_suffix }}
    daemon_reload: "{{ pgbouncer_unit is changed }}"
    enabled: true
    state: "{{ 'restarted' if pgbouncer_differs else 'reloaded' if pgbouncer_file is changed else 'started' }}"
  vars:
    # A restart disconnects the clients, so a reworded comment or description must not cause one.
    pgbouncer_settings: (?m)^(?!Description=)\w+=.*
    # A reload does not apply track_extra_parameters, so PgBouncer would refuse PgJDBC, or mix its clients' settings.
    pgbouncer_differs: >-
      {{ pgbouncer_tracks and pgbouncer_running.stdout | d('') is not search(pgbouncer_tracking)
         or pgbouncer_old.content | d('') | b64decode | regex_findall(pgbouncer_settings)
         != lookup('template', 'pgbouncer.service.j2') | regex_findall(pgbouncer_settings) }}
  throttle: 1 # one host at a time, so that clients can use another
  when: not (ansible_check_mode and pgbouncer_unit is changed)
