---
- name: Find the roles
  ansible.builtin.import_playbook: parts/roles.yml

# The cluster takes the turns itself: it knows which parameters need the primary first, and goes on if this run ends.
- name: Restart PostgreSQL, one member after the other
  hosts: nodes_asked
  become: true
  gather_facts: false
  tasks:
    - name: Guard the quorum
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: guard

    - name: Restart; the primary hands over
      pg_appliance.cluster.operation:
        argv: "{{ ['restart', '--rolling', '--reason=ansible', '--timeout=' ~ appliance_timeout ~ 's'] + members }}"
      vars:
        members: >-
          {{ node_status.view.members | selectattr('port') | map(attribute='name')
             | intersect(query('inventory_hostnames', ansible_limit | d('nodes'))) }}
      when: members | length > 0
