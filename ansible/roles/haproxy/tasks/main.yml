---
- name: Install HAProxy
  ansible.builtin.import_role:
    name: pg_appliance.cluster.common
    tasks_from: packages
  vars:
    common_packages: "{{ _appliance_packages.haproxy }}"

- name: Let HAProxy use the cluster's ports under SELinux
  ansible.builtin.shell: >-
    case $(getsebool haproxy_connect_any) in *off) setsebool -P haproxy_connect_any on && echo changed;; esac
  register: haproxy_selinux
  changed_when: haproxy_selinux.stdout == 'changed'
  when: ansible_facts.selinux.status | d('') == 'enabled' and not ansible_check_mode

- name: Generate the HAProxy configuration on a node
  ansible.builtin.command: >-
    {{ _appliance_program }} --config /etc/appliance{{ haproxy_suffix }}/node.yml
    config haproxy --ca /etc/haproxy/appliance-ca.crt
    --primary-port {{ appliance_haproxy_port }} --replica-port {{ appliance_haproxy_replica_port }}
  delegate_to: "{{ haproxy_node }}"
  register: haproxy_text
  changed_when: false
  failed_when: haproxy_text.rc != 0 and not ansible_check_mode
  check_mode: false

- name: Trust the cluster's CA
  when: "'check-ssl' in haproxy_text.stdout"
  ignore_errors: "{{ ansible_check_mode }}"
  any_errors_fatal: false # after an ignored error, ansible-core 2.22 would drop the hosts that skip the task
  block:
    - name: Read the CA certificate
      ansible.builtin.slurp:
        src: "{{ haproxy_tls ~ ('/../server-tls' if haproxy_has_server_ca else '') }}/ca.crt"
      vars:
        haproxy_has_server_ca: "{{ hostvars[haproxy_node].appliance_node.tls.server_ca is defined }}"
      delegate_to: "{{ haproxy_node }}"
      register: haproxy_authority

    - name: Write the CA certificate
      ansible.builtin.copy:
        dest: /etc/haproxy/appliance-ca.crt
        content: "{{ haproxy_authority.content | b64decode }}"
        mode: "0644"
      register: haproxy_trusted

- name: Write haproxy.cfg
  ansible.builtin.copy:
    dest: /etc/haproxy/haproxy.cfg
    content: |
      # Written by pg_appliance.cluster.
      {{ haproxy_text.stdout }}
    mode: "0644"
    backup: true
    validate: /usr/sbin/haproxy -c -f %s
  register: haproxy_file

- name: Run HAProxy
  ansible.builtin.systemd_service:
    name: haproxy
    enabled: true
    state: "{{ 'reloaded' if haproxy_file is changed or haproxy_trusted is changed else 'started' }}"
  when: not (ansible_check_mode and haproxy_file is changed)
