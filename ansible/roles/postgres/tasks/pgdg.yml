---
- name: Add the PGDG repository for apt
  when: _appliance_debian
  block:
    - name: Install the package that contains the PGDG signing key
      ansible.builtin.import_role:
        name: pg_appliance.cluster.common
        tasks_from: packages
      vars:
        common_packages: [postgresql-common, ca-certificates]

    - name: Write the apt source for PGDG
      ansible.builtin.copy:
        dest: /etc/apt/sources.list.d/pgdg.sources
        content: |
          Types: deb
          URIs: https://apt.postgresql.org/pub/repos/apt
          Suites: {{ ansible_facts.distribution_release }}-pgdg
          Components: main
          Signed-By: /usr/share/postgresql-common/pgdg/apt.postgresql.org.gpg
        mode: "0644"

- name: Add the PGDG repository for dnf
  ansible.builtin.yum_repository:
    name: pgdg-{{ item }}
    description: PostgreSQL {{ item }}
    baseurl: "{{ postgres_yum }}/{{ item }}/redhat/rhel-$releasever-$basearch"
    gpgkey: "{{ postgres_yum }}/keys/PGDG-RPM-GPG-KEY-{{ 'AARCH64-' * (ansible_facts.machine == 'aarch64') }}RHEL"
    gpgcheck: true
    module_hotfixes: true
  loop: ["{{ _appliance_major }}", common]
  vars:
    postgres_yum: https://download.postgresql.org/pub/repos/yum
  when: not _appliance_debian
  throttle: "{{ _appliance_throttle }}"
