---
- name: Install Python
  ansible.builtin.import_role:
    name: pg_appliance.cluster.common
    tasks_from: packages
  vars:
    common_packages: "{{ ['python3-venv'] if _appliance_debian else [_appliance_system.python, 'tar'] }}"

- name: Install the appliance beside the one that runs
  pg_appliance.cluster.release:
    source: "{{ appliance_source }}"
    python: /usr/bin/{{ _appliance_system.python }}
  register: node_release
