---
- name: Install nftables
  ansible.builtin.import_role:
    name: pg_appliance.cluster.common
    tasks_from: packages
  vars:
    common_packages: "{{ _appliance_packages.firewall }}"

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
