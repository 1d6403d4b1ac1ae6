---
- name: Check the inventory
  ansible.builtin.import_playbook: parts/inventory.yml

- name: Install and start the nodes
  hosts: nodes
  become: true
  any_errors_fatal: true
  gather_subset: ["!all"]
  roles:
    - role: pg_appliance.cluster.common
    - role: pg_appliance.cluster.instance
      when: appliance_instance | bool
    - role: pg_appliance.cluster.postgres
      when: _appliance_data
    - role: pg_appliance.cluster.exporters
      when: _appliance_exporters
    - role: pg_appliance.cluster.firewall
      when: _appliance_wanted.firewall
    - role: pg_appliance.cluster.watchdog
      when: _appliance_data and appliance_watchdog in ['automatic', 'required']
    - role: pg_appliance.cluster.vip
    - role: pg_appliance.cluster.backup
    - role: pg_appliance.cluster.node
    - role: pg_appliance.cluster.pgbouncer
      when: _appliance_wanted.pgbouncer
  tasks:
    - name: Wait until newly started nodes are ready, including their base backups
      pg_appliance.cluster.status:
        node_file: "{{ _appliance_file }}"
        wait_for: "{{ 'whole' if appliance_guard | bool else 'members' }}"
        timeout: "{{ appliance_timeout | int or 3600 }}"
        since_progress: "{{ appliance_timeout | int == 0 }}"
      when: (not node_process.running or node_joined.rc is defined) and not ansible_check_mode

- name: Restart outdated node processes
  ansible.builtin.import_playbook: parts/renew.yml

- name: Configure the cluster
  ansible.builtin.import_playbook: config.yml

- name: Enable backups
  ansible.builtin.import_playbook: parts/backup.yml

- name: Link the Citus groups
  ansible.builtin.import_playbook: parts/citus.yml

- name: Set up load balancing
  ansible.builtin.import_playbook: parts/balance.yml

- name: Start the exporters
  hosts: nodes
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles: [pg_appliance.cluster.appliance]
  tasks:
    - name: Start the exporters, unless this is a new host in check mode
      ansible.builtin.include_role:
        name: pg_appliance.cluster.exporters
        tasks_from: start
      when: _appliance_exporters and not (ansible_check_mode and common_host.node_file == '')

- name: Set up monitoring
  ansible.builtin.import_playbook: parts/monitoring.yml

- name: Finish the deployment
  hosts: nodes
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Stop services that were turned off, now that no node uses them
      ansible.builtin.systemd_service:
        name: "{{ item }}"
        state: stopped
        enabled: false
      loop: "{{ common_host.services }}"
      when: not _appliance_wanted[item.split('@')[0] | replace('appliance-', '')]

    - name: Flush changes to disk
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: sync

    - name: Report the result
      when: inventory_hostname == _appliance_play_members[0] and not ansible_check_mode
      block:
        - name: Wait until the cluster is ready for clients
          pg_appliance.cluster.status:
            node_file: "{{ _appliance_file }}"
            wait_for: "{{ 'routed' if appliance_guard | bool else 'members' }}"
          register: found

        - name: Show the cluster status
          ansible.builtin.debug:
            msg:
              - "{{ found.view.name }}: {{ found.view.summary }}; the {{ leader }}"
              - "status page: {{ found.view.members[0].api_url }}/ui/"
              - "connection string: on a node, run sudo {{ program }} dsn{{ route }}"
          vars:
            route: >-
              {{ ' --via router --role session, after routers.yml' if _appliance_router_addresses | length > 0
                 else ' --via vip' if appliance_vip else '' }}
            program: >-
              appliance{{ ' --instance ' ~ (_appliance_suffix[1:] or 'default')
                          if common_host.neighbors or _appliance_throttle | int else '' }}
            leader: >-
              {{ 'standby leader is ' ~ found.view.standby.leader if found.view.standby.leader | d(none)
                 else 'primary is ' ~ found.view.primary }}

    - name: Name the secrets that a restore needs
      ansible.builtin.debug:
        msg: >-
          keep a copy of this inventory elsewhere: if all hosts are lost, restore.yml needs the repository's
          location{{ ', and ' ~ secrets | join(', ') if secrets else '' }}
      vars:
        secrets: >-
          {{ {'appliance_backup_cipher_pass': appliance_backup_cipher_pass,
              'appliance_backup_s3_key': appliance_backup_s3_key,
              'appliance_backup_s3_secret': appliance_backup_s3_secret,
              'appliance_backup_azure_key': appliance_backup_azure_key,
              'the key_file of appliance_backup_gcs': appliance_backup_gcs.key_file | d(''),
              'the secrets in appliance_backup_second': appliance_backup_second}
             | dict2items | selectattr('value') | map(attribute='key') | list }}
      when: _appliance_backup_enabled and inventory_hostname == _appliance_play_members[0]

    - name: Save the cluster's context on the controller
      ansible.builtin.include_role:
        name: pg_appliance.cluster.node
        tasks_from: context
      when: appliance_contexts | bool and inventory_hostname == _appliance_play_members[0]
