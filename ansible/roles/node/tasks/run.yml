---
- name: Activate the release
  ansible.builtin.file:
    path: /opt/pg-appliance/current
    src: "{{ node_release.path }}"
    state: link
    force: true
    follow: false
  throttle: "{{ _appliance_throttle }}"

- name: Write the choices into node.yml
  ansible.builtin.copy:
    dest: "{{ _appliance_file }}"
    content: "{{ node_next_file }}"
    group: "{{ 'postgres' if node_adopted else 'root' }}"
    mode: "{{ '0640' if node_adopted else '0644' }}"
  diff: false
  when: node_next_file is defined

- name: Start or restart the node process without stopping PostgreSQL
  ansible.builtin.systemd_service:
    name: "{{ _appliance_unit }}"
    daemon_reload: true
    enabled: true
    state: restarted
  when: not ansible_check_mode or common_host.node_file != ''
