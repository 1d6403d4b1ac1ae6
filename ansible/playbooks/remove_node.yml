---
- name: Find the roles
  ansible.builtin.import_playbook: parts/roles.yml

- name: Take appliance_remove out for good; its data stay on its disk
  hosts: nodes_asked
  become: true
  gather_facts: false
  roles: [pg_appliance.cluster.appliance]
  tasks:
    - name: Check the name
      ansible.builtin.assert:
        that: appliance_remove in found.view.raft.members or appliance_remove in groups.nodes
        fail_msg: "say -e appliance_remove=NAME, one of {{ found.view.raft.members | join(', ') }}"
        quiet: true

    - name: Remove it
      when: appliance_remove in found.view.raft.members
      block:
        - name: Check that the others can go on without it
          ansible.builtin.assert:
            that: others | reject('eq', 'learner') | list | length > 1 and 'data' in others
            fail_msg: "without {{ appliance_remove }} there would be no majority, or no data: add a node first"
            quiet: true
          vars:
            others: "{{ found.view.members | rejectattr('name', 'eq', appliance_remove) | map(attribute='kind') }}"

        - name: Check that the others are whole
          pg_appliance.cluster.status:
            wait_for: "{{ 'whole' if appliance_guard | bool else 'members' }}"
            without: "{{ appliance_remove }}"
            timeout: "{{ appliance_guard_timeout }}"

        - name: Stop it; a primary hands over
          ansible.builtin.systemd_service:
            name: "{{ item }}"
            state: stopped
            enabled: false
          loop: "{{ ['appliance'] + (['pgbouncer'] if appliance_pgbouncer | bool and not witness else []) }}"
          delegate_to: "{{ appliance_remove }}"
          vars:
            witness: "{{ appliance_remove in groups.nodes_witness | d([]) }}"
          when: hostvars[appliance_remove].found.view.node is defined

        - name: Take it out, once it is silent
          pg_appliance.cluster.operation:
            argv: [members, remove, "{{ appliance_remove }}", --reason=ansible]
          register: removal
          until: removal is success
          retries: 10
          delay: 2
          when: not ansible_check_mode

    - name: Say what is left
      ansible.builtin.debug:
        msg: "take {{ appliance_remove }} out of the inventory, then run site.yml: else that adds it again"
