---
- name: Create the exporters' system user
  ansible.builtin.user:
    name: appliance_exporter
    system: true
    home: /nonexistent
    create_home: false
    shell: /usr/sbin/nologin
  throttle: "{{ _appliance_throttle }}"

- name: Let the exporter log in to PostgreSQL
  ansible.builtin.include_tasks: login.yml
  when: _appliance_data

- name: Write the exporters' systemd units
  ansible.builtin.template:
    src: exporter.service.j2
    dest: /etc/systemd/system/appliance-{{ item }}{{ _appliance_suffix }}.service
    mode: "0644"
  loop: "{{ _appliance_own_exporters }}"
  register: exporters_units

- name: Start the exporters
  ansible.builtin.systemd_service:
    name: appliance-{{ item.item }}{{ _appliance_suffix }}
    daemon_reload: "{{ item is changed }}"
    enabled: true
    state: "{{ 'restarted' if item is changed else 'started' }}"
  loop: "{{ exporters_units.results }}"
  loop_control:
    label: "{{ item.item }}"
  when: not (ansible_check_mode and item is changed)

- name: Check that the exporter reads PostgreSQL
  ansible.builtin.uri:
    url: http://127.0.0.1:{{ _appliance_exporter_ports['postgres-exporter'] }}/metrics
    return_content: true
    use_proxy: false
  register: exporters_page
  until: exporters_page.content | d('') is search('(?m)^pg_up 1$')
  retries: 10
  delay: 2
  failed_when: false
  no_log: true # the page is long
  when: exporters_is_checked

- name: Report that the exporter cannot read PostgreSQL
  ansible.builtin.fail:
    msg: the exporter cannot read PostgreSQL; see `journalctl -u appliance-postgres-exporter{{ _appliance_suffix }}`
  when: exporters_is_checked and exporters_page.content | d('') is not search('(?m)^pg_up 1$')
