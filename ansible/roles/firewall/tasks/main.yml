---
- name: Install nftables
  ansible.builtin.import_role:
    name: pg_appliance.cluster.common
    tasks_from: packages
  vars:
    common_packages: "{{ _appliance_packages.firewall }}"

# With a name in the rules, nft would need DNS at every boot.
- name: Resolve the addresses of the monitoring hosts
  ansible.builtin.command:
    argv: [getent, ahosts, "{{ hostvars[item].appliance_address | d(hostvars[item].ansible_host) | d(item) }}"]
  loop: "{{ groups.monitoring | d([]) if _appliance_exporters else [] }}"
  register: firewall_resolved
  changed_when: false
  failed_when: false
  check_mode: false

- name: Check that the members know the address of each monitoring host
  ansible.builtin.assert:
    that:
      - item.rc == 0
      - item.cmd[-1] in _appliance_addresses.values() or item.stdout is not match('127[.]|::1 ')
    fail_msg: >-
      only {{ item.item }} may reach the exporters, but its address is unknown here: set its appliance_address, or set
      appliance_exporters to false
    quiet: true
  loop: "{{ firewall_resolved.results }}"
  loop_control:
    label: "{{ item.item }}"

- name: Write the firewall rules
  ansible.builtin.template:
    src: firewall.nft.j2
    dest: /etc/appliance-firewall{{ _appliance_suffix }}.nft
    mode: "0644"
    validate: /usr/sbin/nft --check -f %s
  register: firewall_rules

- name: Write the firewall's systemd unit
  ansible.builtin.template:
    src: appliance-firewall.service.j2
    dest: /etc/systemd/system/appliance-firewall{{ _appliance_suffix }}.service
    mode: "0644"
  register: firewall_unit

- name: Load the firewall rules
  ansible.builtin.systemd_service:
    name: appliance-firewall{{ _appliance_suffix }}
    daemon_reload: "{{ firewall_unit is changed }}"
    enabled: true
    state: "{{ 'reloaded' if firewall_rules is changed else 'started' }}"
  when: not (ansible_check_mode and firewall_unit is changed)

- name: Configure firewalld
  ansible.builtin.include_tasks: firewalld.yml
