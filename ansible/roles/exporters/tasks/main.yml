---
# Before the firewall, which would cut another Prometheus off from an exporter that the playbooks did not set up.
- name: Check that the exporters' ports are free
  ansible.builtin.wait_for:
    port: "{{ _appliance_exporter_ports[item] }}"
    host: "{{ _appliance_addresses[inventory_hostname] }}"
    state: stopped
    timeout: 1
    msg: >-
      port {{ _appliance_exporter_ports[item] }} is in use: stop the exporter that runs there, or keep it and set
      appliance_exporters to false
  loop: "{{ _appliance_own_exporters }}"
  when: ('appliance-' ~ item ~ _appliance_suffix) not in common_host.services

- name: Install the exporters
  ansible.builtin.import_role:
    name: pg_appliance.cluster.common
    tasks_from: packages
  vars:
    common_packages: "{{ _appliance_own_exporters | map('extract', _appliance_packages) | flatten }}"

- name: Keep the packages' own services from starting at boot, unless they are in use
  ansible.builtin.shell: >-
    unit=prometheus-{{ item }};
    if systemctl -q is-enabled $unit && ! systemctl -q is-active $unit; then systemctl disable $unit; echo changed; fi
  loop: "{{ _appliance_own_exporters }}"
  register: exporters_disabled
  changed_when: "'changed' in exporters_disabled.stdout"
