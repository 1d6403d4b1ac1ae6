---
# A packet must pass both firewalld and our table, which restricts its source.
- name: Check whether firewalld runs
  ansible.builtin.command: firewall-cmd --state
  register: firewall_daemon
  changed_when: false
  failed_when: false
  check_mode: false

- name: Open the ports in firewalld's default zone
  ansible.builtin.command: firewall-cmd {{ item.0 }} --add-port={{ item.1 }}/tcp
  loop: "{{ ['', '--permanent'] | product(firewall_ports) | list }}"
  vars:
    firewall_ports: >-
      {{ _appliance_own_exporters | map('extract', _appliance_exporter_ports) | list
         + (firewall_served if appliance_firewall | bool else []) }}
    firewall_served: >-
      {{ [appliance_raft_port, appliance_postgres_port, appliance_http_port]
         + ([appliance_backup_port] if _appliance_wanted.backup else [])
         + ([appliance_pgbouncer_port] if _appliance_wanted.pgbouncer else [])
         + ([appliance_haproxy_port, appliance_haproxy_replica_port] if _appliance_wanted.haproxy else []) }}
  register: firewall_opened
  changed_when: firewall_opened.stderr is not search('ALREADY_ENABLED')
  when: firewall_daemon.rc == 0 and not ansible_check_mode
