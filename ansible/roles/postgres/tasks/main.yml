---
# Use one package manager call. Each call rereads the package lists, which takes longer than most installations.
- name: Install PostgreSQL and the packages for later roles
  ansible.builtin.import_tasks: install.yml
  vars:
    # The exporters' packages enable services, so their role first checks for other exporters.
    postgres_later: >-
      {{ _appliance_wanted | dict2items | selectattr('value') | map(attribute='key') | reject('search', 'exporter')
         | list }}
    postgres_more: "{{ ['logrotate'] + postgres_later | map('extract', _appliance_packages) | flatten }}"

- name: Configure rotation of the PostgreSQL log
  ansible.builtin.copy:
    dest: /etc/logrotate.d/{{ _appliance_unit }}
    content: |
      {{ lookup('file', 'logrotate') | replace(' postgres', ' ' ~ _appliance_owner)
         | replace('/var/lib/appliance', appliance_state_dir) }}
    mode: "0644"

- name: Let logrotate write in the state directory
  ansible.builtin.include_tasks: selinux.yml
  when: ansible_facts.selinux.status | d('') == 'enabled' and not _appliance_debian and not ansible_check_mode

- name: Run logrotate every day
  ansible.builtin.systemd_service:
    name: logrotate.timer
    state: started
  when: "'logrotate' not in common_host.packages and not ansible_check_mode"

- name: Create the parent directory for the data directory and its copies
  ansible.builtin.file:
    path: "{{ appliance_data_dir | dirname }}"
    state: directory
    owner: "{{ _appliance_owner }}"
    group: "{{ _appliance_owner }}"
    mode: "0700"

- name: Lower vm.swappiness, because swapping delays lease renewal
  ansible.builtin.lineinfile:
    path: /etc/sysctl.d/30-appliance.conf
    line: vm.swappiness = 10
    create: true
    mode: "0644"
  notify: Load sysctl.d
  throttle: "{{ _appliance_throttle }}"

# This file sorts after 30-appliance.conf, so it can override vm.swappiness.
- name: Set the kernel parameters of appliance_sysctl
  ansible.builtin.blockinfile:
    path: /etc/sysctl.d/31-{{ _appliance_unit }}.conf
    block: |
      {% for name, value in appliance_sysctl | dictsort %}
      {{ name }} = {{ value }}
      {% endfor %}
    state: "{{ 'present' if appliance_sysctl else 'absent' }}"
    create: true # otherwise a missing file is an error; with state absent, none is created
    mode: "0644"
  notify: Load sysctl.d
