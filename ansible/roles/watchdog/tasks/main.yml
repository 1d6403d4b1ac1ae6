---
- name: Load softdog at every boot
  when: appliance_watchdog_softdog | bool
  block:
    # Not modules-load.d: Ubuntu has softdog on a blacklist, which that obeys.
    - name: Have the unit want the module
      ansible.builtin.blockinfile:
        path: /etc/systemd/system/appliance.service.d/softdog.conf
        block: |
          [Unit]
          Wants=appliance-softdog.service
          After=appliance-softdog.service
        create: true
        mode: "0644"

    - name: Write the unit that loads it
      ansible.builtin.copy:
        dest: /etc/systemd/system/appliance-softdog.service
        content: |
          [Service]
          Type=oneshot
          ExecStart=modprobe softdog
          ExecStart=chown postgres /dev/watchdog
        mode: "0644"

- name: Give the device to the guard at every boot
  ansible.builtin.copy:
    src: 60-appliance-watchdog.rules
    dest: /etc/udev/rules.d/
    mode: "0644"
  when: common_host.has_watchdog or appliance_watchdog_softdog | bool

- name: Give it now
  ansible.builtin.file:
    path: /dev/watchdog
    owner: postgres
    mode: "0600"
  when: common_host.has_watchdog
