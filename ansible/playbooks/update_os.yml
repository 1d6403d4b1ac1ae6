---
- name: Find the current primary and standbys
  ansible.builtin.import_playbook: parts/roles.yml

- name: Update the operating system, the primary's host last
  hosts: nodes_standby:nodes_witness:nodes_primary
  become: true
  gather_subset: ["!all"]
  serial: 1
  any_errors_fatal: true
  roles: [pg_appliance.cluster.common]
  tasks:
    - name: Check cluster health before making changes
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: guard

    - name: Check that a fit standby can take over
      pg_appliance.cluster.operation:
        node_file: "{{ _appliance_file }}"
        argv: [switchover, --dry-run]
      changed_when: false
      when: node_status.view.primary == inventory_hostname

    - name: Start maintenance (a primary switches over)
      pg_appliance.cluster.operation:
        node_file: "{{ _appliance_file }}"
        argv: "{{ ['maintenance', 'on', inventory_hostname, '--reason=OS update'] + _appliance_timeout }}"
      when: _appliance_data

    - name: Update the packages with apt
      ansible.builtin.apt:
        upgrade: safe
        update_cache: true
      environment:
        NEEDRESTART_SUSPEND: "1"
      when: _appliance_debian

    - name: Update the packages with dnf
      ansible.builtin.dnf:
        name: "*"
        state: latest
        update_only: true
      when: not _appliance_debian

    - name: Check whether the kernel or a library of systemd was replaced, in this run or earlier
      ansible.builtin.shell: |
        ls /run/reboot-required 2>/dev/null
        grep ' /usr/.* (deleted)$' /proc/1/maps
        find /boot -name 'vmlinuz-*' -newerct "@$(sed -n 's/^btime //p' /proc/stat)"
      register: replaced
      changed_when: false
      check_mode: false

    - name: Reboot
      ansible.builtin.reboot:
        reboot_timeout: "{{ [appliance_timeout | int or 3600, 900] | max }}"
      when: replaced.stdout != ''

    # Only a new server shows how the updated host sorts.
    - name: Restart PostgreSQL
      pg_appliance.cluster.operation:
        node_file: "{{ _appliance_file }}"
        argv: "{{ ['restart', inventory_hostname, '--reason=OS update'] + _appliance_timeout }}"
      when: _appliance_data and replaced.stdout == ''

    - name: Wait until the member is back
      pg_appliance.cluster.status:
        node_file: "{{ _appliance_file }}"
        wait_for: whole
        timeout: "{{ appliance_timeout | int or 3600 }}"
        since_progress: "{{ appliance_timeout | int == 0 }}"

    - name: End maintenance
      pg_appliance.cluster.operation:
        node_file: "{{ _appliance_file }}"
        argv: [maintenance, "off", "{{ inventory_hostname }}"]
      when: _appliance_data and not ansible_check_mode

    - name: Wait until it is fit, and as many standbys are synchronous as before
      pg_appliance.cluster.status:
        node_file: "{{ _appliance_file }}"
        wait_for: whole
        fit: true
        synchronous: "{{ node_status.view.sync.members | length }}"
        timeout: "{{ appliance_timeout | int or 3600 }}"
        since_progress: "{{ appliance_timeout | int == 0 }}"
      when: _appliance_data
