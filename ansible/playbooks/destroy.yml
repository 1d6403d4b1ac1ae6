---
- name: Check the inventory
  ansible.builtin.import_playbook: parts/inventory.yml

- name: Destroy the cluster and uninstall pg-appliance (appliance_wipe also deletes the data)
  hosts: nodes
  become: true
  gather_subset: ["!all"]
  any_errors_fatal: true
  # This role checks that the hosts belong to appliance_cluster and that their directories match the inventory.
  roles: [pg_appliance.cluster.common]
  pre_tasks:
    - name: Check that appliance_confirm matches the cluster name
      ansible.builtin.assert:
        that: appliance_confirm == appliance_cluster
        fail_msg: >-
          this destroys the cluster {{ appliance_cluster }}: confirm its name with -e appliance_confirm=NAME{{
          ', and select its hosts with --limit' if _appliance_groups | length > 1 else '' }}
        quiet: true
  vars:
    common_during_upgrade: true
    common_destroys: true
    wiped: >-
      {{ (copies.files | map(attribute='path') | list + _appliance_wiped) | unique if appliance_wipe | bool else [] }}
    last: "{{ common_host.neighbors | length == 0 }}"
    # Whether no other cluster on this machine needs the watchdog.
    watchdog: >-
      {{ _appliance_neighbors.values() | map(attribute='watchdog', default='off') | reject('eq', 'off') is not any }}
    units: >-
      {{ [_appliance_unit] + (['appliance-softdog'] if watchdog else [])
         + common_host.services | difference(['haproxy']) }}
  tasks:
    - name: Find the copies that the node keeps next to the data directory
      ansible.builtin.find:
        paths: ["{{ data | dirname }}"]
        patterns: ["{{ data | basename | regex_escape }}({{ suffixes }})+(-[0-9a-f]{8})?$"]
        use_regex: true
        file_type: any
      vars:
        data: "{{ appliance_data_dir | normpath }}"
        suffixes: "{{ _appliance_data_suffixes | map('regex_escape') | join('|') }}"
      register: copies
      when: appliance_wipe | bool

    - name: Check that no backup repository would be deleted
      pg_appliance.cluster.repository:
        path: "{{ item }}"
        outside: "{{ _appliance_installed + wiped }}"
        usable: false
      loop: >-
        {{ [appliance_backup_path, _appliance_backup_before.repository.path | d(''),
            _appliance_second_repository.path | d(''), _appliance_backup_before.second.repository.path | d('')]
           | select | unique | list }}

    - name: Stop the services
      ansible.builtin.systemd_service:
        name: "{{ item }}"
        state: stopped
        enabled: false
      loop: "{{ units + common_host.services | intersect(['haproxy']) }}"
      register: stopped
      failed_when: stopped is failed and 'Could not find' not in stopped.msg

    - name: Delete the data and state directories
      ansible.builtin.file:
        path: "{{ item }}"
        state: absent
      loop: "{{ wiped }}"

    - name: Remove the systemd units, program and configuration
      ansible.builtin.file:
        path: "{{ item }}"
        state: absent
      loop: "{{ [unit_files, files, rules if watchdog else [], shared if last else [], _appliance_etc] | flatten }}"
      vars:
        unit_files: "{{ units | map('regex_replace', '(.+)', '/etc/systemd/system/\\1.service') | list }}"
        files:
          - /etc/systemd/system/{{ _appliance_unit }}.service.d
          - /etc/appliance-firewall{{ _appliance_suffix }}.nft
          - /etc/logrotate.d/{{ _appliance_unit }}
          - /etc/sysctl.d/31-{{ _appliance_unit }}.conf
          - "{{ _appliance_update_rules | map(attribute='path') | list }}"
        rules: [/etc/udev/rules.d/60-appliance-watchdog.rules]
        shared: [/etc/sysctl.d/30-appliance.conf, /usr/local/bin/appliance, "{{ _appliance_link }}",
                 /usr/local/lib/pg-appliance, /opt/pg-appliance, /etc/postgresql-common/createcluster.d/appliance.conf]
      notify: Reload systemd

    - name: Unmask the distribution's PostgreSQL services
      ansible.builtin.command: >-
        find /etc/systemd/system -maxdepth 1 -lname /dev/null
        ( -name postgresql.service -o -name 'postgresql-[0-9]*.service' ) -print -delete
      register: unmasked
      changed_when: unmasked.stdout != ''
      when: last
      notify: Reload systemd

    - name: Remove the cluster's context from the controller
      pg_appliance.cluster.context:
        name: "{{ appliance_context_name or appliance_cluster }}"
        urls: >-
          {{ _appliance_members | map('extract', _appliance_addresses) | map('regex_replace', '^(.*:.*)$', bracketed)
             | product([appliance_http_port]) | map('join', ':') | list }}
        state: absent
      vars:
        bracketed: '[\1]'
      when:
        - appliance_contexts | bool and inventory_hostname == _appliance_play_members[0]
        - _appliance_play_members | length == _appliance_members | length
