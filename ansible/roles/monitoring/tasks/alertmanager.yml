---
- name: Read the options of an installed Alertmanager
  ansible.builtin.slurp:
    src: /etc/default/prometheus-alertmanager
  register: monitoring_alertmanager_before
  failed_when: false
  no_log: true

- name: Check that this host has no other Alertmanager
  ansible.builtin.assert:
    that: "'Written by pg_appliance.cluster.' in monitoring_alertmanager_before.content | b64decode"
    fail_msg: >-
      this host has an Alertmanager that the playbooks did not set up: remove appliance_alertmanager_config, and name
      it under alerting.alertmanagers in appliance_prometheus_config
    quiet: true
  when: monitoring_alertmanager_before.content is defined

# An empty cluster address closes the port for other Alertmanagers, which has no login either.
- name: Write the options of Alertmanager
  ansible.builtin.copy:
    dest: /etc/default/prometheus-alertmanager
    content: |
      # Written by pg_appliance.cluster.
      ARGS="--config.file={{ monitoring_alertmanager_file }} {{ monitoring_alertmanager_addresses }}"
    mode: "0644"
  vars:
    monitoring_alertmanager_addresses: >-
      --web.listen-address={{ monitoring_alertmanager_listen }} --cluster.listen-address=
  register: monitoring_alertmanager_options

- name: Install Alertmanager
  ansible.builtin.import_role:
    name: pg_appliance.cluster.common
    tasks_from: packages
  vars:
    common_packages: [prometheus-alertmanager]

- name: Configure and start Alertmanager
  when: not (ansible_check_mode and monitoring_alertmanager_options is changed)
  block:
    - name: Write alertmanager.yml
      ansible.builtin.copy:
        dest: "{{ monitoring_alertmanager_file }}"
        content: |
          # Written by pg_appliance.cluster.
          {{ appliance_alertmanager_config | to_nice_yaml(2) }}
        group: prometheus
        mode: "0640"
        validate: amtool check-config %s
      diff: false # receivers have passwords

    - name: Start Alertmanager
      ansible.builtin.systemd_service:
        name: prometheus-alertmanager
        enabled: true
        state: "{{ 'restarted' if monitoring_alertmanager_options is changed else 'started' }}"

    # On every run, because an interrupted one may have written the file without loading it.
    - name: Load the configuration
      ansible.builtin.uri:
        url: http://{{ monitoring_alertmanager_listen }}/-/reload
        method: POST
        use_proxy: false
      register: monitoring_alertmanager_loaded
      until: monitoring_alertmanager_loaded.status == 200
      retries: 15
      delay: 2
      when: not ansible_check_mode
