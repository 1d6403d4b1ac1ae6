---
- name: Find the current primary and standbys
  ansible.builtin.import_playbook: parts/roles.yml

- name: Switch over to another primary
  hosts: nodes_asked
  become: true
  gather_facts: false
  roles: [pg_appliance.cluster.appliance]
  tasks:
    - name: Check that one cluster or Citus group is selected
      ansible.builtin.assert:
        that: appliance_to in ansible_play_hosts | map('extract', hostvars, 'found') | map(attribute='view.members')
          | flatten | map(attribute='name')
        fail_msg: >-
          select one {{ 'Citus group' if _appliance_citus else 'cluster' }}: name one of its members with
          -e appliance_to=NAME, or use --limit
        quiet: true
      when: ansible_play_hosts | length > 1

    - name: Switch over
      pg_appliance.cluster.operation:
        node_file: "{{ _appliance_file }}"
        argv: "{{ ['switchover', '--reason=ansible'] + _appliance_timeout + target }}"
      vars:
        target: "{{ ['--to', appliance_to] if appliance_to else [] }}"
      when:
        - ansible_play_hosts | length == 1 or appliance_to in found.view.raft.members
        - appliance_to != (found.view.primary or found.view.standby.leader | d(none))
