---
- name: Find the roles
  ansible.builtin.import_playbook: parts/roles.yml

- name: Apply appliance_config
  hosts: "{{ groups.nodes_asked | d(['!all']) }}"
  become: true
  gather_facts: false
  roles: [pg_appliance.cluster.appliance]
  tasks:
    - name: Change the configuration document
      pg_appliance.cluster.config:
        settings: "{{ appliance_config }}"
      register: document

    - name: See to what needs a restart
      when: document is changed and not ansible_check_mode
      block:
        - name: Wait until every PostgreSQL has read it
          pg_appliance.cluster.operation:
            argv: [reload, --reason=ansible]
          when: found.view.verdict == 'healthy'

        - name: Ask who waits for a restart
          pg_appliance.cluster.status:
          register: later

    - name: Restart where that is allowed, or nobody uses the cluster yet
      pg_appliance.cluster.operation:
        argv: [restart, --pending, --rolling, --reason=ansible, "--timeout={{ appliance_timeout }}s"]
      when: pending | length > 0 and allowed

    - name: Say what is left
      ansible.builtin.debug:
        msg: "{{ pending | join(', ') }}: in force after restart.yml"
      when: pending | length > 0 and not allowed
  vars:
    pending: "{{ (later.view | d(found.view)).members | map(attribute='pending_restart') | combine | list }}"
    allowed: >-
      {{ appliance_restart_pending | bool
         or groups.nodes | map('extract', hostvars) | map(attribute='node_bootstrap.changed', default=false) is any }}
