---
- name: Find the current primary and standbys
  ansible.builtin.import_playbook: parts/roles.yml

- name: Switch over to another primary
  hosts: nodes_asked
  become: true
  gather_facts: false
  roles: [pg_appliance.cluster.appliance]
  tasks:
    - name: Switch over
      pg_appliance.cluster.operation:
        argv: "{{ ['switchover', '--reason=ansible', '--timeout=' ~ appliance_timeout ~ 's'] + target }}"
      vars:
        target: "{{ ['--to', appliance_to] if appliance_to else [] }}"
      when: appliance_to != (found.view.primary or found.view.standby.leader | d(none))
