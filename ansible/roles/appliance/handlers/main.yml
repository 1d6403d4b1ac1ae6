---
- name: Reload systemd
  ansible.builtin.systemd_service:
    daemon_reload: true

- name: Load sysctl.d
  ansible.builtin.systemd_service:
    name: systemd-sysctl
    state: restarted
