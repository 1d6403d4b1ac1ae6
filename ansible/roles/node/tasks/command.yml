---
# On EL, sudo does not search /usr/local/bin.
- name: Link the appliance command into the search path
  ansible.builtin.file:
    path: "{{ _appliance_link }}"
    src: "{{ _appliance_program }}"
    state: link
    force: true
    follow: false
  throttle: "{{ _appliance_throttle }}"
