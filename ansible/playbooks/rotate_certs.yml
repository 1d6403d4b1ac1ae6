---
- name: Check the inventory
  ansible.builtin.import_playbook: parts/inventory.yml

# Issue new keys and certificates. Replacing the CA takes two runs, because clients need the new ca.crt in between.
# After -e appliance_authority=begin both CAs are trusted. After -e appliance_authority=finish only the new one is.
- name: Rotate certificates
  hosts: nodes
  become: true
  gather_facts: false
  any_errors_fatal: true
  vars:
    node_holder: "{{ _appliance_play_members[0] }}"
    trusted: "{{ (node_status.view.members | selectattr('name', 'eq', node_holder) | first).certificate.trusts }}"
    certificates: "{{ found.view.members | map(attribute='certificate') | select }}"
  tasks:
    - name: Check cluster health before making changes
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: guard

    - name: Check that a CA rotation includes every member
      ansible.builtin.assert:
        that: appliance_authority == 'keep' or node_status.view.raft.members is subset(ansible_play_hosts)
        fail_msg: "a CA rotation needs all members in one run: include every member in `nodes` and in --limit"
        quiet: true

    - name: Create a new CA and keep trusting the old one
      ansible.builtin.command:
        cmd: "{{ _appliance_command }} certs rotate-ca begin --dir {{ _appliance_tls }}"
        removes: "{{ _appliance_tls }}/ca.crt"
      when: appliance_authority == 'begin' and inventory_hostname == node_holder and trusted | length == 1

    - name: Issue new node certificates
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: issue
      when: appliance_authority != 'begin'

    - name: Remove the old CA once no member needs it
      ansible.builtin.command:
        cmd: "{{ _appliance_command }} certs rotate-ca finish --dir {{ _appliance_tls }}"
        removes: "{{ _appliance_tls }}/ca.crt"
      register: finished
      until: finished is success
      retries: 15
      delay: 2
      when: appliance_authority == 'finish' and inventory_hostname == node_holder and trusted | length > 1

    - name: Copy the CA to every node
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: authority
      when: appliance_authority != 'keep'

    - name: Wait until every member has loaded the CA certificates
      pg_appliance.cluster.status:
        node_file: "{{ _appliance_file }}"
        wait_for: members
      register: found
      until: certificates | map(attribute='trusts') | map('length') | unique == [1 + (appliance_authority == 'begin')]
      retries: 15
      delay: 2
      when: appliance_authority != 'keep' and not ansible_check_mode

    - name: Flush changes to disk
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: sync

    - name: Update the CA certificates of the cluster's context
      ansible.builtin.include_role:
        name: pg_appliance.cluster.node
        tasks_from: context
      when: appliance_contexts | bool and inventory_hostname == _appliance_play_members[0]

- name: Update the CA certificates that HAProxy trusts
  ansible.builtin.import_playbook: parts/balance.yml
  when: appliance_authority != 'keep'

- name: Update the CA certificates that Prometheus trusts
  ansible.builtin.import_playbook: parts/monitoring.yml
  when: appliance_authority != 'keep' and appliance_prometheus | bool
