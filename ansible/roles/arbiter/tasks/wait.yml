---
- name: Wait until both sites reach the arbiter
  pg_appliance.cluster.status:
  delegate_to: "{{ item }}"
  loop: "{{ arbiter_sites | map(attribute='item') | list }}"
  register: arbiter_reached
  # An open invitation means that the link which is up may be the one to be replaced.
  until: >-
    arbiter_reached.view.links | d([]) | selectattr('kind', 'eq', 'arbiter') | map(attribute='state') | list == ['up']
  retries: 30
  delay: 2
