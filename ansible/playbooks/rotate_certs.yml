---
- name: Check the inventory
  ansible.builtin.import_playbook: parts/inventory.yml

# New keys and certificates. Another authority takes two runs, as clients need its certificate in between:
# -e appliance_authority=begin has both trusted, -e appliance_authority=finish ends with the new one alone.
- name: Rotate certificates
  hosts: nodes
  become: true
  gather_facts: false
  any_errors_fatal: true
  vars:
    node_holder: "{{ ansible_play_hosts[0] }}"
    trusted: "{{ (node_status.view.members | selectattr('name', 'eq', node_holder) | first).certificate.trusts }}"
    certificates: "{{ found.view.members | map(attribute='certificate') | select }}"
  tasks:
    - name: Guard the quorum
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: guard

    - name: Check that every node would get the authority
      ansible.builtin.assert:
        that: appliance_authority == 'keep' or node_status.view.raft.members is subset(ansible_play_hosts)
        fail_msg: another authority needs all members in one run
        quiet: true

    - name: Make a new authority beside the old one
      ansible.builtin.command:
        cmd: "{{ _appliance_command }} certs rotate-ca begin --dir {{ _appliance_tls }}"
        removes: "{{ _appliance_tls }}/ca.crt"
      when: appliance_authority == 'begin' and inventory_hostname == node_holder and trusted | length == 1

    - name: Issue anew
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: issue
      when: appliance_authority != 'begin'

    - name: Forget the old authority, once no member needs it
      ansible.builtin.command:
        cmd: "{{ _appliance_command }} certs rotate-ca finish --dir {{ _appliance_tls }}"
        removes: "{{ _appliance_tls }}/ca.crt"
      register: finished
      until: finished is success
      retries: 15
      delay: 2
      when: appliance_authority == 'finish' and inventory_hostname == node_holder and trusted | length > 1

    - name: Bring the authority to every node
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: authority
      when: appliance_authority != 'keep'

    - name: Wait until all have taken it
      pg_appliance.cluster.status:
        wait_for: members
      register: found
      until: certificates | map(attribute='trusts') | map('length') | unique == [1 + (appliance_authority == 'begin')]
      retries: 15
      delay: 2
      when: appliance_authority != 'keep' and not ansible_check_mode

    - name: Flush the disks
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: sync

- name: Have HAProxy trust it too
  ansible.builtin.import_playbook: parts/balance.yml
  when: appliance_authority != 'keep'
