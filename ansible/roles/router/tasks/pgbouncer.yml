---
- name: Check the installed PgBouncer
  ansible.builtin.command:
    argv: "{{ router_version_command }}"
  register: router_installed
  changed_when: false
  failed_when: false
  check_mode: false

- name: Install a PgBouncer that can pool by transaction
  when:
    - (router_installed.stdout | regex_search(router_version_pattern) or '0') is version('1.24', '<')
    - router_installed.rc != 0 or not router_shares # update_os.yml updates a member's packages
    - not ansible_check_mode
  vars:
    router_sufficient: >-
      {{ router_offered.stdout | d('') | regex_findall('[|] +([^ ]+) +[|].* Packages')
         | select('version', '1.24', '>=') | list }}
  block:
    - name: Update the package lists
      ansible.builtin.apt:
        update_cache: true
      changed_when: false
      when: _appliance_debian

    - name: List the available versions, including backports
      ansible.builtin.command: apt-cache madison pgbouncer
      register: router_offered
      changed_when: false
      when: _appliance_debian

    - name: Check whether this host reaches PGDG
      ansible.builtin.uri:
        url: >-
          https://{{ 'apt.postgresql.org/pub/repos/apt/dists/' ~ ansible_facts.distribution_release ~ '-pgdg/Release'
                     if _appliance_debian else 'download.postgresql.org/pub/repos/yum/keys/PGDG-RPM-GPG-KEY-RHEL' }}
        method: HEAD
        timeout: 10
      register: router_pgdg
      failed_when: false
      when: router_sufficient | length == 0 and not appliance_postgres_own_repository | bool and not router_shares

    - name: Add the PostgreSQL project's repository (PGDG)
      ansible.builtin.include_role:
        name: pg_appliance.cluster.postgres
        tasks_from: pgdg
      when: router_pgdg.status | d(0) == 200 or (router_pgdg is not skipped and appliance_postgres_pgdg | bool)

    - name: Install PgBouncer with apt, without starting its service
      ansible.builtin.apt:
        name: pgbouncer{{ '=' ~ router_sufficient[0] if router_sufficient else '' }}
        state: "{{ 'present' if router_sufficient else 'latest' }}"
        update_cache: "{{ router_pgdg is not skipped }}"
        install_recommends: false
        policy_rc_d: 101
      when: _appliance_debian and not router_shares

    - name: Install PgBouncer with dnf
      ansible.builtin.dnf:
        name: pgbouncer
        state: "{{ 'present' if router_installed.rc else 'latest' }}"
      when: not _appliance_debian and not router_shares

    - name: Install PgBouncer without updating this machine's PostgreSQL
      ansible.builtin.include_role:
        name: pg_appliance.cluster.common
        tasks_from: packages
      vars:
        common_packages: "{{ _appliance_packages.pgbouncer }}"
      when: router_shares

    - name: Disable the service of the new package
      ansible.builtin.systemd_service:
        name: pgbouncer
        enabled: false
      when: router_installed.rc != 0
