---
- name: Stop the router
  ansible.builtin.systemd_service:
    name: appliance-router
    state: stopped
    enabled: false
  register: router_stopped
  failed_when: router_stopped is failed and 'Could not find' not in router_stopped.msg

- name: Stop the PgBouncers of a router that had failed
  ansible.builtin.command: systemctl kill --signal=KILL appliance-router
  changed_when: false
  failed_when: false

- name: Remove the router's files, and the program unless a node or the arbiter needs it
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop:
    - /etc/systemd/system/appliance-router.service
    - "{{ router_state_dir }}"
    - "{{ router_loaded if router_shares or 'ROUTER_TOKEN_ID' not in router_before else '/opt/pg-appliance' }}"
    - "{{ router_file }}"
  notify: Reload systemd

- name: Remove the link to the program
  ansible.builtin.file:
    path: "{{ _appliance_link }}"
    state: absent
  when: not router_shares and 'ROUTER_TOKEN_ID' in router_before

- name: Remove the router's user
  ansible.builtin.user:
    name: appliance-router
    state: absent
