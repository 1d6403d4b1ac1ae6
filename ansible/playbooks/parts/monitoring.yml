---
- name: Set up monitoring
  hosts: "{{ groups.monitoring | d(['!all']) }}"
  become: true
  gather_facts: false
  roles: [pg_appliance.cluster.monitoring]
