---
- name: Have all that was written survive a power cut
  ansible.builtin.command: sync --file-system /etc /opt /usr/local {{ appliance_state_dir }}
  changed_when: false
