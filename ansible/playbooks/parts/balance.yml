---
- name: Run HAProxy where it is wanted
  hosts: "{{ ['nodes'] + groups.balancers | d([]) }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  pre_tasks:
    - name: Find the system
      ansible.builtin.setup:
        gather_subset: ["!all"]
      when: ansible_facts.os_family is undefined
  roles:
    - role: pg_appliance.cluster.haproxy
      when: _appliance_wanted.haproxy
