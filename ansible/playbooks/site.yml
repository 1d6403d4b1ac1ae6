---
- name: Check the inventory
  ansible.builtin.import_playbook: parts/inventory.yml

- name: Make the hosts nodes
  hosts: nodes
  become: true
  any_errors_fatal: true
  gather_subset: ["!all"]
  roles:
    - role: pg_appliance.cluster.common
    - role: pg_appliance.cluster.postgres
      when: _appliance_data
    - role: pg_appliance.cluster.firewall
      when: _appliance_wanted.firewall
    - role: pg_appliance.cluster.watchdog
      when: _appliance_data and appliance_watchdog in ['automatic', 'required']
    - role: pg_appliance.cluster.vip
    - role: pg_appliance.cluster.node
    - role: pg_appliance.cluster.pgbouncer
      when: _appliance_wanted.pgbouncer
  tasks:
    - name: Wait until who was started has its copy
      pg_appliance.cluster.status:
        wait_for: "{{ 'whole' if appliance_guard | bool else 'members' }}"
        timeout: "{{ appliance_timeout }}"
      when: not node_process.running and not ansible_check_mode

- name: Restart what is outdated
  ansible.builtin.import_playbook: parts/renew.yml

- name: Configure the cluster
  ansible.builtin.import_playbook: config.yml

- name: Balance
  ansible.builtin.import_playbook: parts/balance.yml

- name: Monitor
  hosts: "{{ groups.monitoring | d(['!all']) }}"
  become: true
  gather_facts: false
  roles: [pg_appliance.cluster.monitoring]

- name: Finish
  hosts: nodes
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Stop what was turned off, now that no node misses it
      ansible.builtin.systemd_service:
        name: "{{ item }}"
        state: stopped
        enabled: false
      loop: "{{ common_host.services }}"
      when: not _appliance_wanted[item | replace('appliance-', '')]

    - name: Flush the disks
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: sync

    - name: Say how it is
      when: inventory_hostname == ansible_play_hosts[0] and not ansible_check_mode
      block:
        - name: Wait until clients arrive
          pg_appliance.cluster.status:
            wait_for: "{{ 'routed' if appliance_guard | bool else 'members' }}"
          register: found

        - name: Show the cluster
          ansible.builtin.debug:
            msg:
              - "{{ found.view.name }}: {{ found.view.summary }}; the primary is {{ found.view.primary }}"
              - "look at it: {{ found.view.members[0].api_url }}/ui/"
              - "connect: on a node, sudo appliance dsn{{ ' --via vip' if appliance_vip else '' }}"
