---
- name: Check the inventory
  ansible.builtin.import_playbook: parts/inventory.yml

- name: Check that the cluster can be restored on these hosts
  hosts: nodes
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles: [pg_appliance.cluster.appliance]
  tasks:
    - name: Check that the inventory has a repository
      ansible.builtin.assert:
        that: _appliance_backup_repository | length > 0
        fail_msg: the inventory has no repository; set appliance_backup_path, _s3, _azure or _gcs, and its secrets
        quiet: true

    - name: Check that this is an ordinary cluster
      ansible.builtin.assert:
        that:
          - not _appliance_citus and appliance_adopt_from == 'none'
          - appliance_standby_of == '' and not appliance_config.standby_cluster | d(none)
        fail_msg: >-
          {{ 'Citus groups must be restored to one point; see docs/how-to/citus.md' if _appliance_citus
             else 'remove appliance_standby_of, standby_cluster and appliance_adopt_from for a restore' }}
        quiet: true

    - name: Get the cluster status
      pg_appliance.cluster.status:
        node_file: "{{ _appliance_file }}"
      register: found

    - name: Check that there is no cluster yet
      ansible.builtin.assert:
        that: not found.view.system_identifier | d('')
        fail_msg: >-
          this host is a member of a cluster with data, so nothing is restored. To finish an interrupted restore, run
          site.yml. To replace the cluster, first run destroy.yml with appliance_wipe=true
        quiet: true

- name: Install the cluster from its backups
  ansible.builtin.import_playbook: site.yml
  vars:
    _appliance_restores: true

- name: Hand the cluster over to its clients
  hosts: nodes
  become: true
  gather_facts: false
  roles: [pg_appliance.cluster.appliance]
  tasks:
    - name: Deliver what the clients need
      when: node_restore_plan.rc | d(1) == 0 and appliance_staging_of == ''
      vars:
        has_server_ca: "{{ appliance_node.tls.server_ca is defined }}"
        ca_copy: "{{ [lookup('env', 'PWD'), appliance_restore_ca_dir, appliance_cluster ~ '-ca.crt'] | path_join }}"
      block:
        - name: Fetch the new CA certificate to the controller
          ansible.builtin.fetch:
            src: "{{ appliance_node.tls.ca | d(_appliance_tls ~ '/ca.crt') }}"
            dest: "{{ ca_copy }}"
            flat: true

        - name: Show what is left to do
          ansible.builtin.debug:
            msg:
              - "restored; the applications' roles have the passwords of the backup, which `appliance dsn` omits"
              - >-
                {{ 'clients that verify the server keep their CA file; scripts with a client certificate need one from '
                   if has_server_ca else 'clients that verify the server need the new CA certificate ' }}{{ ca_copy }}
              - "API tokens, router tokens and links are not restored: run routers.yml, and create the others again"
              - "subscriptions are disabled, logical slots are gone, and unlogged tables are empty"
