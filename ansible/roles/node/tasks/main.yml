---
- name: Ask what commits do while the only standby is down
  ansible.builtin.assert:
    that: appliance_config.synchronous_mode_strict | d(none) is not none
    fail_msg: >-
      with two data nodes, set appliance_config.synchronous_mode_strict: with true, commits wait while the standby is
      down, and with false they continue on one disk
    quiet: true
  vars:
    node_members: "{{ _appliance_members | map('extract', hostvars) | list }}"
  when:
    - node_members | length - node_members | selectattr('appliance_role', 'defined')
      | selectattr('appliance_role', 'eq', 'witness') | list | length == 2
    - node_members | rejectattr('common_host', 'defined') | list == []
    - node_members | selectattr('common_host.has_data') | list == []
    - appliance_config.synchronous_mode | d('quorum') not in [false, 'off']

- name: Install the release
  ansible.builtin.import_tasks: release.yml

- name: Provide the commit wait module
  ansible.builtin.import_tasks: commit_wait.yml

- name: Restrict automatic updates
  ansible.builtin.import_tasks: updates.yml

- name: Create the postgres user on a witness, which has no PostgreSQL packages
  ansible.builtin.user:
    name: postgres
    system: true
    home: /var/lib/postgresql
    create_home: false
  when: not _appliance_data and not appliance_instance | bool

- name: Create the directories
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: directory
    owner: "{{ item.owner }}"
    group: "{{ item.owner }}"
    mode: "{{ item.mode }}"
  loop:
    - {path: "{{ _appliance_etc }}", owner: root, mode: "0755"}
    - {path: "/etc/systemd/system/{{ _appliance_unit }}.service.d", owner: root, mode: "0755"}
    - {path: "{{ appliance_state_dir }}", owner: "{{ _appliance_owner }}", mode: "0700"}
    - {path: "{{ _appliance_tls }}", owner: "{{ _appliance_owner }}", mode: "0700"}
  loop_control:
    label: "{{ item.path }}"

- name: Set up the node's certificate
  ansible.builtin.import_tasks: certificate.yml
  when: not (ansible_check_mode and node_release is changed)

- name: Set up the login to the source of a standby cluster
  ansible.builtin.include_tasks: source_login.yml
  when: _appliance_data and appliance_source_login_user != ''

- name: Set up the preparation of a staging copy
  ansible.builtin.include_role:
    name: pg_appliance.cluster.staging
  when: _appliance_data and appliance_staging_of != ''

- name: Write node.yml
  ansible.builtin.copy:
    dest: "{{ _appliance_file }}"
    content: |
      # Written by ansible. `appliance node --sample` explains it.
      {{ lookup('template', 'node.yml.j2') | from_yaml | combine(node_adopted, appliance_node, recursive=true)
         | to_nice_yaml(2) }}
    # An adopted server's parameters may contain secrets.
    group: "{{ 'postgres' if node_adopted else 'root' }}"
    mode: "{{ '0640' if node_adopted else '0644' }}"
    # The active release must accept it too, because a reboot would start that one.
    validate: >-
      sh -ec '"$1" node --check --config "$3"; [ ! -x "$2" ] || [ "$1" -ef "$2" ] || "$2" node --check --config "$3" ||
      { echo "the active release rejects this; run upgrade_appliance.yml first" >&2; exit 1; }'
      sh {{ node_release.path }}/bin/appliance {{ _appliance_program }} %s
  diff: >-
    {{ ansible_diff_mode and not node_adopted
       and not [node_present, appliance_node, appliance_config.standby_cluster | d({}), appliance_backup_options,
                appliance_backup_second.options | d({})] | pg_appliance.cluster.has_secrets }}
  register: node_file

- name: Write the node's systemd unit
  ansible.builtin.copy:
    dest: /etc/systemd/system/{{ _appliance_unit }}.{{ item.key }}
    content: "{{ item.value | trim }}\n"
    mode: "0644"
  loop: "{{ node_units | dict2items }}"
  loop_control:
    label: "{{ _appliance_unit }}.{{ item.key }}"
  vars:
    node_units:
      service: "{{ lookup('file', 'appliance@.service' if appliance_instance | bool else 'appliance.service') }}"
      service.d/disks.conf: |
        [Unit]
        RequiresMountsFor={{ appliance_state_dir }} {{ appliance_data_dir }}
        RequiresMountsFor={{ appliance_node.postgresql.wal_dir | d('/') }} {{ appliance_node.raft.dir | d('/') }}
  register: node_unit

- name: Provide the appliance command
  ansible.builtin.import_tasks: command.yml

- name: Find node processes that need a restart
  ansible.builtin.import_tasks: outdated.yml

- name: Get the cluster status
  pg_appliance.cluster.status:
    node_file: "{{ _appliance_file }}"
  register: node_before

- name: Add the running server to node.yml
  ansible.builtin.include_tasks: plan_adoption.yml
  when:
    - node_adopts and appliance_adopt_source != ''
    - not (node_before.view.adoption | d(none) or node_before.view.system_identifier | d(''))

# It has started without a token, for example while the cluster had no quorum.
- name: Stop a new host that the members refuse, so that it can join
  ansible.builtin.systemd_service:
    name: "{{ _appliance_unit }}"
    state: stopped
  when: node_process.running and node_refused | bool

- name: Start nodes that are not running
  ansible.builtin.include_tasks: start.yml
  when: not node_process.running or node_refused | bool

- name: Bootstrap the cluster
  ansible.builtin.include_tasks: bootstrap.yml
  when: not ansible_check_mode and node_members | length == 0 and not node_adopts
