---
- name: Check that the masking file exists
  ansible.builtin.assert:
    that: staging_mask is file
    fail_msg: "appliance_staging_mask: {{ staging_mask }} is not a file"
    quiet: true
  when: appliance_staging_mask != ''

- name: Check that the repository is mounted
  pg_appliance.cluster.repository:
    path: "{{ appliance_backup_path }}"
    owner: "{{ _appliance_owner }}"
    outside: "{{ _appliance_removed }}"
    writable: false
  when: appliance_backup_path != '' and _appliance_data and common_host.has_owner

- name: Delete the previous copy
  when: common_host.node_file != ''
  block:
    # With failover, each stop would first switch over to a member that stops too.
    - name: Pause the cluster
      ansible.builtin.command: "{{ _appliance_command }} pause --yes --reason=ansible"
      when: inventory_hostname == _appliance_members[0]
      changed_when: true
      failed_when: false

    - name: Stop the node
      ansible.builtin.systemd_service:
        name: "{{ _appliance_unit }}"
        state: stopped
      register: staging_stopped
      failed_when: staging_stopped is failed and 'Could not find' not in staging_stopped.msg

    # The CA and the passwords stay, so that the clients of the copy need no change.
    - name: Find the node's state
      ansible.builtin.find:
        paths: ["{{ appliance_state_dir }}"]
        file_type: any
        hidden: true
        excludes: [tls, run, pgbouncer, credentials.json, application.password, lost+found]
      register: staging_state

    - name: Delete the tablespaces and the WAL that are outside the data directory
      ansible.builtin.shell: |
        data={{ appliance_data_dir | normpath | quote }}
        [ -e "$data/PG_VERSION" ] || exit 0
        rm -rf "$data"/pg_tblspc/*/PG_"$(cat "$data/PG_VERSION")"_*
        wal=$(readlink "$data/pg_wal") || exit 0
        case ${wal##*/} in "${data##*/}"-????????) rm -rf "$(readlink -f "$data/pg_wal")" ;; esac
      changed_when: true

    - name: Delete the state and the data
      ansible.builtin.file:
        path: "{{ item }}"
        state: absent
      loop: >-
        {{ staging_state.files | map(attribute='path') | list + [appliance_node.raft.dir | d('')] | select | list
           + _appliance_wiped | reject('eq', appliance_state_dir) | list }}
