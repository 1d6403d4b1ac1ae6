---
- name: Write the alert rules and the dashboard
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: "{{ appliance_monitoring_dir }}/"
    mode: "0644"
  loop: [alerts.yml, grafana.json]

- name: Write the Prometheus targets for file_sd_configs
  ansible.builtin.copy:
    dest: "{{ appliance_monitoring_dir }}/targets-{{ monitoring_own.cluster }}.yml"
    content: |
      - targets:
      {% for address in item | map('extract', _appliance_addresses) %}
          - "{{ '[' ~ address ~ ']' if ':' in address else address }}:{{ monitoring_own.port }}"
      {% endfor %}
    mode: "0644"
  loop: "{{ _appliance_groups.values() | list }}"
  vars:
    monitoring_own: >-
      {%- set own = hostvars[item[0]] -%}
      {{ {'cluster': own.appliance_cluster | d('main'),
          'port': own.appliance_http_port | d(8008 + own.appliance_port_offset | d(0) | int)}
         if own.appliance_citus_group is defined or own.appliance_port_offset is defined
            or _appliance_groups | length > 1
         else {'cluster': appliance_cluster, 'port': appliance_http_port} }}

- name: Write the exporters' targets for file_sd_configs
  ansible.builtin.template:
    src: exporter-targets.yml.j2
    dest: "{{ appliance_monitoring_dir }}/exporters-{{ hostvars[item[0]].appliance_cluster | d('main') }}.yml"
    mode: "0644"
  loop: "{{ _appliance_groups.values() | list }}"

- name: Run Prometheus
  ansible.builtin.include_tasks: prometheus.yml
  when: appliance_prometheus | bool
