---
- name: Check the inventory
  ansible.builtin.import_playbook: parts/inventory.yml

- name: Admit the routers to the members
  hosts: nodes
  become: true
  gather_subset: ["!all"]
  pre_tasks:
    - name: Check that the group `routers` has hosts
      ansible.builtin.assert:
        that: groups.routers | d([]) | length > 0
        fail_msg: "the inventory has no hosts in the group `routers`; groups found: {{ groups | join(', ') }}"
        quiet: true

    - name: Check whether site.yml has set up the exporters, whose firewall rules stay as they are
      ansible.builtin.stat:
        path: >-
          /etc/systemd/system/multi-user.target.wants/appliance-node-exporter{{ _appliance_suffix }}.service
      register: routers_exporter
  roles:
    - role: pg_appliance.cluster.appliance
    - role: pg_appliance.cluster.firewall
      _appliance_exporters: "{{ routers_exporter.stat.exists }}"
      when: appliance_firewall | bool
  tasks:
    - name: Add the routers to the pg_hba of appliance_config
      pg_appliance.cluster.config:
        node_file: "{{ _appliance_file }}"
        settings: "{{ _appliance_router_hba }}"
        overwrite: "{{ appliance_config_overwrite }}"
      when: _appliance_router_hba | length > 0 and inventory_hostname == _appliance_play_members[0]

- name: Install, upgrade or remove the routers
  hosts: "{{ groups.routers | d(['!all']) }}"
  become: true
  gather_subset: ["!all"]
  roles: [pg_appliance.cluster.router]
  post_tasks:
    - name: Show how applications connect
      ansible.builtin.debug:
        msg:
          - "connection string: on a node, run sudo {{ command }} --role session"
          - "for more clients than connections, use the pooled port: sudo {{ command }}"
      vars:
        suffix: "{{ hostvars[router_member.item] | pg_appliance.cluster.unit_suffix }}"
        command: >-
          appliance{{ ' --instance ' ~ suffix[1:] if suffix else '' }} dsn --via router{{
          '' if listen == '127.0.0.1:6543' else ' --router ' ~ listen | quote }}
        listen: >-
          {{ appliance_router_listen
             | regex_replace('^(0[.]0[.]0[.]0|[*]|.::.):', _appliance_router_addresses[inventory_hostname] ~ ':') }}
      when: router_present
