---
- name: Find the current primary and standbys
  ansible.builtin.import_playbook: parts/roles.yml

- name: Apply appliance_config
  hosts: "{{ groups.nodes_asked | d(['!all']) }}"
  become: true
  gather_facts: false
  serial: 1 # Citus groups switch over one at a time
  roles: [pg_appliance.cluster.appliance]
  tasks:
    - name: Update the cluster configuration
      pg_appliance.cluster.config:
        node_file: "{{ _appliance_file }}"
        settings: "{{ _appliance_config | combine(_appliance_router_hba, recursive=true) }}"
        overwrite: "{{ appliance_config_overwrite }}"
      register: document
      when: not _appliance_adds_members | d(false)

    - name: Find settings that need a restart
      when: document is changed and not ansible_check_mode
      block:
        - name: Reload PostgreSQL on every member
          pg_appliance.cluster.operation:
            node_file: "{{ _appliance_file }}"
            argv: [reload, --reason=ansible]
          when: found.view.problems | map(attribute='application', default=false) is all

        - name: Check for pending restarts
          pg_appliance.cluster.status:
            node_file: "{{ _appliance_file }}"
          register: later

    - name: Apply pending restarts if allowed, or if the cluster was just created
      pg_appliance.cluster.operation:
        node_file: "{{ _appliance_file }}"
        argv: "{{ ['restart', '--pending', '--reason=ansible'] + _appliance_timeout + rolling }}"
      vars:
        # The only data node cannot switch over, so it restarts in place.
        rolling: >-
          {{ ['--rolling'] if found.view.members | selectattr('kind', 'eq', 'data') | list | length > 1 else [] }}
      when: pending | length > 0 and allowed

    - name: Report settings that still need a restart
      ansible.builtin.debug:
        msg: "{{ pending | join(', ') }}: restart required; run restart.yml"
      when: pending | length > 0 and not allowed

    - name: Verify the declared roles and databases
      pg_appliance.cluster.status:
        node_file: "{{ _appliance_file }}"
      register: verified
      until: verified.view.declared.state | d('') in ['current', 'suspended']
      retries: 15
      delay: 2
      when: not ansible_check_mode and (document.declares | d(false))
  vars:
    pending: "{{ (later.view | d(found.view)).members | map(attribute='pending_restart') | combine | list }}"
    allowed: >-
      {{ appliance_restart_pending | bool
         or _appliance_members | map('extract', hostvars)
            | map(attribute='node_bootstrap.changed', default=false) is any }}
