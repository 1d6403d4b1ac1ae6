---
- name: Find the current primary and standbys
  ansible.builtin.import_playbook: parts/roles.yml

- name: Remove a member permanently and keep its data on disk
  hosts: nodes_asked
  become: true
  gather_facts: false
  roles: [pg_appliance.cluster.appliance]
  vars:
    remove_remaining: >-
      {{ _appliance_members | reject('eq', appliance_remove) | map('extract', hostvars)
         | selectattr('found.view.node', 'defined') | map(attribute='inventory_hostname') | first | d('') }}
    remove_states: >-
      {{ dict(_appliance_members | zip(_appliance_members | map('extract', hostvars)
                                       | map('pg_appliance.cluster.placement') | map(attribute='state_dir'))) }}
  tasks:
    - name: Check that appliance_remove names a known node
      ansible.builtin.assert:
        that: appliance_remove in members + groups.nodes
        fail_msg: "set -e appliance_remove=NAME to one of {{ members | sort | join(', ') }}"
        quiet: true
      vars:
        members: >-
          {{ ansible_play_hosts | map('extract', hostvars, ['found', 'view', 'raft', 'members']) | map('list')
             | flatten }}

    - name: Remove the member
      when: appliance_remove in found.view.raft.members
      block:
        - name: Check that enough members would remain
          ansible.builtin.assert:
            that: others | reject('eq', 'learner') | list | length > 1 and 'data' in others
            fail_msg: >-
              removing {{ appliance_remove }} would leave fewer than two voting members or no data node:
              add a node first
            quiet: true
          vars:
            others: "{{ found.view.members | rejectattr('name', 'eq', appliance_remove) | map(attribute='kind') }}"

        - name: Check that the other members are healthy
          pg_appliance.cluster.status:
            node_file: "{{ _appliance_file }}"
            wait_for: "{{ 'whole' if appliance_guard | bool else 'members' }}"
            without: "{{ appliance_remove }}"
            timeout: "{{ appliance_guard_timeout }}"

        - name: Stop the member (a primary switches over first)
          ansible.builtin.systemd_service:
            name: "{{ item }}{{ hostvars[appliance_remove] | pg_appliance.cluster.unit_suffix }}"
            state: stopped
            enabled: false
          loop: "{{ ['appliance'] + (['pgbouncer'] if appliance_pgbouncer | bool and not witness else []) }}"
          delegate_to: "{{ appliance_remove }}"
          vars:
            witness: "{{ appliance_remove in groups.nodes_witness | d([]) }}"
          when: hostvars[appliance_remove].found.view.node is defined

        - name: Remove the member from the cluster once it is offline
          pg_appliance.cluster.operation:
            node_file: "{{ _appliance_file }}"
            argv: [members, remove, "{{ appliance_remove }}", --reason=ansible]
          register: removal
          until: removal is success
          retries: 10
          delay: 2
          when: not ansible_check_mode

    - name: Check that a remaining member has the CA key
      ansible.builtin.stat:
        path: "{{ remove_states[remove_remaining] }}/tls/ca.key"
        get_checksum: false
      delegate_to: "{{ remove_remaining }}"
      register: remove_ca_key
      when:
        - appliance_remove in _appliance_members and remove_remaining != ''
        - hostvars[appliance_remove].found.view.node is defined

    - name: Delete the CA key and the passwords from the removed host
      ansible.builtin.file:
        path: "{{ remove_states[appliance_remove] }}/{{ item }}"
        state: absent
      loop: [tls/ca.key, credentials.json, pgpass, application.password]
      delegate_to: "{{ appliance_remove }}"
      when: remove_ca_key.stat.exists | d(false)

    - name: Show the remaining manual steps
      ansible.builtin.debug:
        msg: >-
          delete {{ appliance_remove }} from the inventory, then run site.yml; otherwise site.yml adds it again.
          If you no longer trust that host, run rotate_passwords.yml, and replace the CA with rotate_certs.yml
