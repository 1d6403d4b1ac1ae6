---
- name: Make the release the current one
  ansible.builtin.file:
    path: /opt/pg-appliance/current
    src: "{{ node_release.path }}"
    state: link
    force: true
    follow: false

- name: Start a new node process; a PostgreSQL that runs goes on
  ansible.builtin.systemd_service:
    name: appliance
    daemon_reload: true
    enabled: true
    state: restarted
  when: not ansible_check_mode or common_host.node_file != ''
