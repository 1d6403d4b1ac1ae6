---
- name: Let the node move addresses
  when: _appliance_wanted.vip
  block:
    - name: Install ip
      ansible.builtin.import_role:
        name: pg_appliance.cluster.common
        tasks_from: packages
      vars:
        common_packages: "{{ _appliance_packages.vip }}"

    - name: Give the unit two capabilities
      ansible.builtin.copy:
        src: vip.conf
        dest: /etc/systemd/system/appliance.service.d/
        mode: "0644"

- name: Take the capabilities back
  ansible.builtin.file:
    path: /etc/systemd/system/appliance.service.d/vip.conf
    state: absent
  when: _appliance_vips | length == 0
