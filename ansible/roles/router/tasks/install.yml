---
- name: Check that the operating system is supported
  ansible.builtin.assert:
    that: _appliance_system_name in _appliance_systems
    fail_msg: "{{ _appliance_system_name }} is not supported: use one of {{ _appliance_systems | join(', ') }}"
    quiet: true

- name: Install the release
  ansible.builtin.include_role:
    name: pg_appliance.cluster.node
    tasks_from: release
  when: not router_shares

- name: Provide the appliance command
  ansible.builtin.include_role:
    name: pg_appliance.cluster.node
    tasks_from: command

- name: Install PgBouncer
  ansible.builtin.include_tasks: pgbouncer.yml
  when: appliance_router_pgbouncer == ''

- name: Create the router's user
  ansible.builtin.user:
    name: appliance-router
    system: true
    home: "{{ router_state_dir }}"
    create_home: false
    shell: /usr/sbin/nologin

- name: Create the configuration directory
  ansible.builtin.file:
    path: /etc/appliance
    state: directory
    mode: "0755"
  when: "'/etc/appliance/' not in router_neighbors.stdout"

- name: Get a token
  ansible.builtin.command: >-
    {{ router_command }} invite {{ router_prefix }}{{ now().timestamp() | int }} -o json
    --user={{ router_roles | map('quote') | join(' --user=') }}
  delegate_to: "{{ router_member.item }}"
  register: router_invitation
  changed_when: true
  failed_when: false
  when: not router_keeps_token and not ansible_check_mode
  no_log: true

- name: Report why the cluster gave no token
  ansible.builtin.fail:
    msg: "{{ router_invitation.stderr }}"
  when: router_invitation.rc | d(0) != 0

- name: Write router.env
  ansible.builtin.copy:
    dest: "{{ router_file }}"
    content: |
      # Written by pg_appliance.cluster.
      APPLIANCE_ROUTER_TOKEN={{ router_token.token }}
      ROUTER_TOKEN_ID={{ '' if ansible_check_mode and not router_keeps_token else router_token.id }}
      ROUTER_OPTIONS={{ router_options | map('quote') | join(' ') | to_json(ensure_ascii=false) }}
    mode: "0600"
  vars:
    router_options: >-
      {{ ['--listen', appliance_router_listen, '--pgbouncer', appliance_router_pgbouncer or 'pgbouncer']
         + appliance_router_options }}
  no_log: true
  diff: false

- name: Write the router's systemd unit
  ansible.builtin.copy:
    src: appliance-router.service
    dest: /etc/systemd/system/
    mode: "0644"

- name: Run the router
  ansible.builtin.include_tasks: run.yml
  when: not ansible_check_mode
