---
- name: Check that the operating system is supported
  ansible.builtin.assert:
    that: _appliance_system_name in _appliance_systems
    fail_msg: "{{ _appliance_system_name }} is not supported: use one of {{ _appliance_systems | join(', ') }}"
    quiet: true

- name: Check that Citus is supported on this PostgreSQL version
  ansible.builtin.assert:
    that: _appliance_major | int >= 16
    fail_msg: "Citus needs PostgreSQL 16 or newer, not {{ _appliance_major }}: set appliance_postgres_version"
    quiet: true
  when: _appliance_citus and _appliance_data

- name: Check for duplicate addresses
  ansible.builtin.assert:
    that: common_addresses | unique | length == common_addresses | length
    fail_msg: "every node and virtual IP needs a unique address, but found {{ common_addresses | join(', ') }}"
    quiet: true
  vars:
    common_own: >-
      {{ (groups.nodes if _appliance_citus else _appliance_members) | map('extract', _appliance_addresses) | list }}
    common_addresses: >-
      {{ common_own + _appliance_addresses.values() | list | difference(common_own) + _appliance_vips }}

- name: Check address, ports and disks
  pg_appliance.cluster.preflight:
    node_file: "{{ _appliance_file }}"
    address: "{{ _appliance_addresses[inventory_hostname] }}"
    ports: >-
      {{ [appliance_raft_port] + ([] if appliance_adopt_source else
         [appliance_http_port] + ([appliance_postgres_port] if _appliance_data else [])) }}
    vips: >-
      {{ _appliance_vips if _appliance_data and not appliance_node.vip.interface | d(appliance_vip_interface) else [] }}
    state_dir: "{{ appliance_state_dir }}"
    data_dir: "{{ appliance_data_dir }}"
    owner: "{{ _appliance_owner }}"
    major: "{{ _appliance_major }}"
    during_upgrade: "{{ common_during_upgrade | d(not appliance_guard | bool) }}"
    free_mb: "{{ appliance_free_mb }}"
  register: common_host
  failed_when: false
  no_log: true # the result has each node.yml of this machine

- name: Report what is wrong with the host
  ansible.builtin.fail:
    msg: "{{ [common_host.msg, common_host.module_stderr | d('')] | select | join(': ') }}"
  when: common_host.node_file is undefined

- name: Check for collisions with the other clusters on this machine
  ansible.builtin.assert:
    that: common_collisions | length == 0
    fail_msg: "{{ common_collisions | join('; ') }}"
    quiet: true
  vars:
    common_names: "{{ query('varnames', '^appliance_') }}"
    common_collisions: >-
      {{ dict(common_names | zip(query('vars', *common_names)))
         | pg_appliance.cluster.neighbor_problems(_appliance_neighbors) }}
  when: common_host.neighbors | length > 0

- name: Check the clock
  ansible.builtin.assert:
    that: (common_host.time - now().timestamp()) | abs < 120
    fail_msg: >-
      this host's clock differs from the controller's by {{ (common_host.time - now().timestamp()) | int }} s:
      synchronize the clocks
    quiet: true

# With a different directory, the node would not find its data and would start as a new node.
- name: Check that the node name, cluster name and directories are unchanged
  ansible.builtin.assert:
    that: common_was == common_now
    fail_msg: >-
      node.yml has the node name, cluster name and directories {{ common_was | join(', ') }},
      but the inventory has {{ common_now | join(', ') }}: correct the inventory
    quiet: true
  vars:
    common_file: "{{ common_host.node_file | from_yaml }}"
    common_state: "{{ common_file.state_dir | d('/var/lib/appliance') }}"
    common_data: "{{ common_file.postgresql.data_dir | d(common_state ~ '/data') }}"
    common_was: "{{ [common_file.name, common_file.cluster, common_state, common_data] }}"
    common_now: "{{ [inventory_hostname, appliance_cluster, appliance_state_dir, appliance_data_dir] }}"
  when: common_host.node_file != ''

- name: Check that a staging copy stays one, and that no other cluster becomes one
  ansible.builtin.assert:
    that: common_is_copy == (appliance_staging_of != '')
    fail_msg: >-
      {{ 'this host has a staging copy: set appliance_staging_of' if common_is_copy
         else 'this host is not part of a staging copy: remove appliance_staging_of, or use other hosts' }}
    quiet: true
  vars:
    common_is_copy: "{{ (common_host.node_file | from_yaml).tags.custom.staging_of is defined }}"
  when: common_host.node_file != ''

# Otherwise the next run of staging.yml would take that directory for the previous copy, and delete it.
- name: Check that a new host of a staging copy has no data
  when: appliance_staging_of != '' and common_host.node_file == '' and not common_destroys | d(false)
  vars:
    common_name: "{{ appliance_data_dir | normpath | basename }}"
  block:
    - name: Look for a data directory and its copies
      ansible.builtin.find:
        paths: ["{{ appliance_data_dir | normpath | dirname }}"]
        patterns: ["{{ common_name | regex_escape }}([.].*)?$"]
        use_regex: true
        file_type: any
      register: common_other_data

    - name: Report the data of another cluster
      ansible.builtin.fail:
        msg: "a new staging copy needs a host without {{ appliance_data_dir }} and without another cluster's state"
      when: common_other_data.matched > 0 or common_host.has_data

- name: Check that no PgBouncer setting overrides one that the node manages
  ansible.builtin.assert:
    that: common_taken | length == 0
    fail_msg: "appliance_pgbouncer_settings: remove {{ common_taken | join(', ') }}, which the node sets itself"
    quiet: true
  vars:
    common_taken: "{{ appliance_pgbouncer_settings | select('in', common_led) | list }}"
    common_led: [listen_addr, listen_port, unix_socket_dir]
