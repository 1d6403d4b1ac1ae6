---
- name: Check that the release has a router
  ansible.builtin.command: "{{ router_current if router_shares else node_release.path }}/bin/appliance router --help"
  changed_when: false

- name: Read PgBouncer's version
  ansible.builtin.command:
    argv: "{{ router_version_command }}"
  register: router_program
  changed_when: false

- name: Activate the release
  ansible.builtin.file:
    path: "{{ router_current }}"
    src: "{{ node_release.path }}"
    state: link
    force: true
    follow: false
  when: not router_shares

- name: Compare it with the loaded release
  ansible.builtin.command: realpath --canonicalize-missing {{ router_current }} {{ router_loaded }}
  register: router_releases
  changed_when: false

- name: Check the router's process
  pg_appliance.cluster.process_info:
    release: "{{ router_current }}"
    service: appliance-router
  register: router_process

- name: Start the router
  vars:
    router_reports: >-
      {{ (router_seen.stdout | d('{}', true) | from_json).routers | d([]) | selectattr('token', 'eq', router_token.id)
         | selectattr('state', 'eq', 'routing') | rejectattr('problem') | list }}
    router_version: "{{ router_program.stdout | regex_search(router_version_pattern) }}"
  block:
    - name: Start the router, or replace its process while the clients stay connected
      ansible.builtin.systemd_service:
        name: appliance-router
        daemon_reload: true
        enabled: true
        state: >-
          {{ 'restarted' if router_process.outdated or not router_process.running
             else 'reloaded' if router_releases.stdout_lines | unique | length > 1 else 'started' }}

    - name: Wait until the cluster sees the router working
      ansible.builtin.command: "{{ router_command }} list -o json"
      delegate_to: "{{ router_member.item }}"
      register: router_seen
      changed_when: false
      until: router_reports | length > 0
      retries: 30
      delay: 2

    - name: Warn about a PgBouncer that cannot pool by transaction
      ansible.builtin.debug:
        msg: >-
          WARNING: PgBouncer {{ router_version }} gives each client of a pooled port its own connection. Add a package
          source with 1.24 or later, or set appliance_router_pgbouncer
      when: router_version is version('1.24', '<')

    - name: Warn about an outdated PgBouncer process
      ansible.builtin.debug:
        msg: >-
          WARNING: PgBouncer {{ router_version }} is installed, but {{ router_reports[0].pgbouncer }} still runs.
          Stop and start appliance-router when its clients can reconnect
      when: router_reports[0].pgbouncer not in ['', router_version]
  rescue:
    - name: Read the router's log
      ansible.builtin.command: journalctl --identifier=appliance-router --lines=5 --output=cat
      register: router_log
      changed_when: false

    - name: Report why the router does not work
      ansible.builtin.fail:
        msg: "{{ [ansible_failed_result.msg | d('', true) or 'the router is not routing'] + router_log.stdout_lines }}"

- name: Record the loaded release
  ansible.builtin.file:
    path: "{{ router_loaded }}"
    src: "{{ router_releases.stdout_lines[0] }}"
    state: link
    follow: false

- name: Sync the file systems so that the changes survive a power failure
  ansible.builtin.command: sync --file-system /etc /opt
  changed_when: false

- name: Check that each member's firewall and pg_hba admit this host
  ansible.builtin.command:
    argv: ["{{ router_current }}/bin/python", -P, "-", "{{ router_login | to_json }}"]
    stdin: "{{ lookup('file', 'try_login.py') }}"
  vars:
    router_login:
      - "{{ appliance_database }}"
      - "{{ router_roles }}"
      - "{{ router_member.view.members | map(attribute='host') | list }}"
      - "{{ router_member.view.members | map(attribute='port') | list }}"
  register: router_refusals
  changed_when: false

# No failure: a member may be down, or the role may use another database.
- name: Warn about members that do not admit this host
  ansible.builtin.debug:
    msg: "{{ ['WARNING: check the firewall and postgresql.pg_hba'] + router_refusals.stdout_lines }}"
  when: router_refusals.stdout != ''
