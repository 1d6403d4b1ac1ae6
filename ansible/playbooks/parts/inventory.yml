---
# Else every play would find no host, and the run would end as a success.
- name: Check the inventory
  # --limit leaves localhost out: then whoever it names says so, and is not connected to.
  hosts: "{{ 'localhost' if groups.nodes | d([]) else 'localhost:all' }}"
  gather_facts: false
  tasks:
    - name: Check that it has nodes
      ansible.builtin.assert:
        that: groups.nodes | d([]) | length > 0
        fail_msg: "the inventory has no hosts in a group `nodes`; its groups: {{ groups | join(', ') }}"
        quiet: true
