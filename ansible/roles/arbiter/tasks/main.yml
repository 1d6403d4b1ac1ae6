---
- name: Check that the operating system is supported
  ansible.builtin.assert:
    that: _appliance_system_name in _appliance_systems
    fail_msg: "{{ _appliance_system_name }} is not supported: use one of {{ _appliance_systems | join(', ') }}"
    quiet: true

- name: Install the release
  ansible.builtin.import_role:
    name: pg_appliance.cluster.node
    tasks_from: release

- name: Provide the appliance command
  ansible.builtin.import_role:
    name: pg_appliance.cluster.node
    tasks_from: command

- name: Create the arbiter's user
  ansible.builtin.user:
    name: appliance-arbiter
    system: true
    home: "{{ arbiter_state_dir }}"
    create_home: false
    shell: /usr/sbin/nologin

- name: Create the configuration directory
  ansible.builtin.file:
    path: /etc/appliance
    state: directory
    mode: "0755"

- name: Write arbiter.yml, with new tokens if it needs them
  ansible.builtin.import_tasks: tokens.yml

- name: Write the arbiter's systemd unit
  ansible.builtin.copy:
    src: appliance-arbiter.service
    dest: /etc/systemd/system/
    mode: "0644"

- name: Run the arbiter
  when: not ansible_check_mode
  block:
    - name: Activate the release
      ansible.builtin.file:
        path: /opt/pg-appliance/current
        src: "{{ node_release.path }}"
        state: link
        force: true
        follow: false

    - name: Check the arbiter's process
      pg_appliance.cluster.process_info:
        release: "{{ node_release.path }}"
        service: appliance-arbiter
      register: arbiter_process

    - name: Start the arbiter, or restart it if it is outdated
      ansible.builtin.systemd_service:
        name: appliance-arbiter
        daemon_reload: true
        enabled: true
        state: "{{ 'restarted' if arbiter_process.outdated else 'started' }}"

    - name: Sync the file systems so that the changes survive a power failure
      ansible.builtin.command: sync --file-system /etc /opt
      changed_when: false

    - name: Wait for the links
      ansible.builtin.import_tasks: wait.yml
