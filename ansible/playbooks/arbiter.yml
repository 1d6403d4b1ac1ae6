---
- name: Check the inventory
  ansible.builtin.import_playbook: parts/inventory.yml

- name: Check the arbiter's host
  hosts: "{{ ['localhost'] + groups.arbiter | d([]) }}"
  gather_facts: false
  tasks:
    - name: Check that the group `arbiter` has one host outside both sites
      ansible.builtin.assert:
        that:
          - groups.arbiter | d([]) | length == 1
          - groups.arbiter[0] not in groups.nodes + groups.peer_site | d([])
        fail_msg: the group `arbiter` needs exactly one host, which is neither in `nodes` nor in `peer_site`
        quiet: true

- name: Install the arbiter, and link it to both sites
  hosts: "{{ groups.arbiter | d(['!all']) }}"
  become: true
  gather_subset: ["!all"]
  roles: [pg_appliance.cluster.arbiter]
