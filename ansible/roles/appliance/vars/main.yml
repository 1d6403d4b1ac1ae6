---
# Derived values. Do not set them in the inventory.
# What separates the clusters of one host. plugins/filter/clusters.py derives the same for other hosts.
_appliance_suffix: "{{ '@' ~ appliance_cluster if appliance_instance | bool else '' }}"
_appliance_unit: appliance{{ _appliance_suffix }}
_appliance_owner: postgres{{ _appliance_suffix | replace('@', '-') }}
_appliance_etc: /etc/{{ _appliance_unit }}
_appliance_file: "{{ _appliance_etc }}/node.yml"
_appliance_table: "{{ _appliance_unit | replace('@', '-') }}"
# Inventory hosts can be the same machine. They then change its packages, users and shared files one at a time.
_appliance_throttle: >-
  {{ 1 if groups.nodes | map('extract', hostvars) | map(attribute='appliance_instance', default=false) | map('bool')
     is any else 0 }}
# The hosts of each cluster, by Citus group number or else by 'cluster NAME'.
_appliance_groups: >-
  {%- set found = {} -%}
  {%- for name in groups.nodes -%}
  {%- set own = hostvars[name] -%}
  {%- set key = own.appliance_citus_group | int | string if own.appliance_citus_group is defined
                else 'cluster ' ~ own.appliance_cluster | d('main') -%}
  {%- set _ = found.setdefault(key, []).append(name) -%}
  {%- endfor -%}
  {{ found }}
# The hosts of this host's cluster: all of them, and those in the current play.
# A balancer serves the Citus coordinator, the cluster that it names, or the only cluster.
_appliance_members: >-
  {%- set found = _appliance_groups -%}
  {{ found.get(appliance_citus_group | d(0) | int | string) or found.get('cluster ' ~ appliance_cluster)
     or found.values() | first }}
_appliance_play_members: "{{ ansible_play_hosts | select('in', _appliance_members) | list }}"
_appliance_citus: "{{ appliance_citus_group is defined }}"
# A staging copy runs no scheduled job, unless appliance_config says otherwise. It never has backups.
_appliance_staging_config:
  postgresql:
    parameters: {cron.max_running_jobs: 0, timescaledb.max_background_workers: 0}
_appliance_staging_script: "{{ _appliance_etc }}/staging.sh"
_appliance_config: >-
  {%- set given = appliance_config.citus | d({}, true) -%}
  {%- set database = {} if given.database | d(none) or given.databases | d([]) else {'database': appliance_database} -%}
  {{ appliance_config | combine({'citus': given | combine(database, {'group': appliance_citus_group | int})})
     if _appliance_citus
     else _appliance_staging_config | combine(appliance_config, recursive=true)
          | combine({'backup': {'enabled': false}}) | dict2items | rejectattr('key', 'match', 'backup[.]') | items2dict
     if appliance_staging_of else appliance_config }}
# The addresses of all hosts in `nodes`, including those of other clusters.
_appliance_addresses: >-
  {%- set found = {} -%}
  {%- for name in groups.nodes -%}
  {%- set _ = found.update({name: hostvars[name].appliance_address | d(hostvars[name].ansible_host) | d(name)}) -%}
  {%- endfor -%}
  {{ found }}
# The addresses of the other site's hosts and of the arbiter.
_appliance_linked_addresses: >-
  {%- set found = {} -%}
  {%- for name in groups.peer_site | d([]) + groups.arbiter | d([]) -%}
  {%- set _ = found.update({name: hostvars[name].appliance_address | d(hostvars[name].ansible_host) | d(name)}) -%}
  {%- endfor -%}
  {{ found }}
# The addresses of this cluster's routers. They choose their cluster as a balancer does.
_appliance_router_addresses: >-
  {%- set found, clusters = {}, _appliance_groups -%}
  {%- for name in groups.routers | d([]) -%}
  {%- set own = hostvars[name] -%}
  {%- if _appliance_members == (clusters.get(own.appliance_citus_group | d(0) | int | string)
         or clusters.get('cluster ' ~ own.appliance_cluster | d('main')) or clusters.values() | first) -%}
  {%- set _ = found.update({name: own.appliance_address | d(own.ansible_host) | d(name)}) -%}
  {%- endif -%}
  {%- endfor -%}
  {{ found }}
# Each pg_hba of appliance_config, with a last line for each router. The default pg_hba admits every host.
_appliance_router_hba: >-
  {%- set found = {} -%}
  {%- for key, lines in (appliance_config.postgresql | d({}, true)).items() if key is match('pg_hba') and lines -%}
  {%- for name, address in _appliance_router_addresses.items() -%}
  {%- set roles = hostvars[name].appliance_router_roles | d([]) or [hostvars[name].appliance_user | d('app')] -%}
  {%- set mask = '/128' if ':' in address else '/32' if address is match('[0-9.]+$') else '' -%}
  {%- set line = 'hostssl all "' ~ roles | map('replace', '"', '""') | join('","') ~ '" ' ~ address ~ mask -%}
  {%- set _ = found.update({key: found.get(key, lines) + [line ~ ' scram-sha-256']}) -%}
  {%- endfor -%}
  {%- endfor -%}
  {{ {'postgresql': found} if found else {} }}
_appliance_program: /opt/pg-appliance/current/bin/appliance
_appliance_link: /usr/{{ 'local/' if _appliance_debian else '' }}bin/appliance
_appliance_timeout: "{{ ['--timeout=' ~ appliance_timeout ~ 's'] if appliance_timeout | int > 0 else [] }}"
_appliance_command: "{{ _appliance_program }} --config {{ _appliance_file }}"
_appliance_data: "{{ appliance_role != 'witness' }}"
_appliance_debian: "{{ ansible_facts.os_family == 'Debian' }}"
_appliance_tls: "{{ appliance_state_dir }}/tls"
_appliance_vips: "{{ [appliance_vip, appliance_replica_vip] | select | map('split', '/') | map('first') | list }}"
_appliance_names: >-
  {{ ([_appliance_addresses[inventory_hostname], inventory_hostname] + _appliance_vips + appliance_certificate_hosts)
     | unique }}
# What destroy.yml deletes: the first list with appliance_wipe, the second always, unless another cluster needs it.
# A node appends these to the data directory's name (docs/reference/files-and-ports.md).
_appliance_data_suffixes: [.complete, .damaged-pages, .discarded, .diverged, .drill, .finished, .local, .lost,
                           .lost.json, .new, .no-space, .open, .outputs, .outside, .parked, .rehearsal, .repair,
                           .replaced, .restored, .rewinding, .tablespace, .trash, .upgrade]
_appliance_wiped: >-
  {{ [appliance_data_dir] | product([''] + _appliance_data_suffixes) | map('join') | list + [appliance_state_dir] }}
_appliance_installed: [/opt/pg-appliance, /usr/local/lib/pg-appliance, "{{ _appliance_etc }}"]
_appliance_removed: "{{ _appliance_wiped + _appliance_installed }}"
# A staging copy has production's repository only while it is restored.
_appliance_backup: >-
  {{ _appliance_backup_repository | length > 0 and (appliance_staging_of == '' or _appliance_restores | d(false)) }}
_appliance_backup_enabled: >-
  {{ _appliance_backup and appliance_staging_of == '' and appliance_config.backup.enabled | d(true) | bool }}
_appliance_backup_secrets: "{{ _appliance_etc }}/backup.secrets"
_appliance_backup_ca: "{{ _appliance_etc }}/backup-ca.crt"
_appliance_backup_repository: >-
  {{ {'path': appliance_backup_path, 'azure': appliance_backup_azure, 'gcs': appliance_backup_gcs,
      's3': appliance_backup_s3 and appliance_backup_s3
            | combine({'ca_file': _appliance_backup_ca} if appliance_backup_s3_ca_file else {})}
     | dict2items | selectattr('value') | items2dict }}
# The section `backup` of the host's node.yml before this run.
_appliance_backup_before: "{{ (common_host.node_file | from_yaml or {}).backup | d({}, true) }}"
_appliance_second_enabled: >-
  {{ _appliance_second_repository | length > 0 and appliance_config.backup.second | d(true) | bool }}
_appliance_second_secrets: "{{ _appliance_etc }}/backup-second.secrets"
_appliance_second_ca: "{{ _appliance_etc }}/backup-second-ca.crt"
_appliance_second_repository: >-
  {%- set given = {} if appliance_staging_of else appliance_backup_second -%}
  {%- set ca = {'s3': {'ca_file': _appliance_second_ca}} if given.s3 | d({}) and given.s3_ca_file | d('') else {} -%}
  {{ given | combine(ca, recursive=true) | dict2items | selectattr('key', 'in', ['path', 's3', 'azure', 'gcs'])
     | selectattr('value') | items2dict }}
# The node.yml of each other node on this machine, by unit.
_appliance_neighbors: "{{ dict(common_host.neighbors | zip(common_host.neighbors.values() | map('from_yaml'))) }}"
_appliance_source_passfile: "{{ _appliance_etc }}/source.pgpass"
_appliance_source_ca: "{{ _appliance_etc }}/source-ca.crt"
_appliance_proxies: "{{ ['pgbouncer'] * _appliance_wanted.pgbouncer + ['haproxy'] * _appliance_wanted.haproxy }}"
_appliance_update_rules:
  - path: /etc/apt/apt.conf.d/51{{ _appliance_unit | replace('@', '-') }}
    line: >-
      Unattended-Upgrade::Package-Blacklist {
      "{{ (_appliance_proxies + ['postgresql-(client-)?[0-9]'] * _appliance_data) | join('$|') or '^$' }}"; };
  - path: /etc/needrestart/conf.d/{{ _appliance_unit }}.conf
    line: $nrconf{override_rc}{qr(^({{ (['appliance'] + _appliance_proxies) | join('|') }})[.@-])} = 0;
# The Python interpreter and the PostgreSQL major version that each distribution provides.
_appliance_systems:
  Debian 12: {python: python3, postgres: 15}
  Debian 13: {python: python3, postgres: 17}
  Ubuntu 24: {python: python3, postgres: 16}
  Ubuntu 26: {python: python3, postgres: 18}
  EL 9: {python: python3.12}
  EL 10: {python: python3}
_appliance_system_name: >-
  {{ 'EL' if ansible_facts.os_family == 'RedHat' else ansible_facts.distribution }}
  {{ ansible_facts.distribution_major_version }}
# The role `common` checks that a node runs one of these systems. A balancer may run any system.
_appliance_system: "{{ _appliance_systems[_appliance_system_name] | d({'python': 'python3'}) }}"
# upgrade_postgres.yml sets _appliance_new_major while it installs that version.
_appliance_major: >-
  {{ _appliance_new_major | d(appliance_postgres_version) | int or _appliance_system.postgres | d(17) }}
_appliance_bin_dir: "{{ '/usr/lib/postgresql/' if _appliance_debian else '/usr/pgsql-' }}{{ _appliance_major }}/bin"
_appliance_postgres_packages: >-
  {{ [['postgresql-{major}', 'postgresql-client-{major}'] if _appliance_debian else
      ['postgresql{major}-server', 'postgresql{major}-contrib'], appliance_postgres_packages]
     | flatten | map('replace', '{major}', _appliance_major) | list }}
# update_minor.yml leaves these alone, because a new Citus version also needs ALTER EXTENSION.
_appliance_citus_packages: >-
  {{ appliance_citus_packages | map('replace', '{major}', _appliance_major) | list if _appliance_citus else [] }}
_appliance_exporters: >-
  {{ appliance_exporters | bool and groups.monitoring | d([]) | length > 0
     and ansible_facts.os_family | d('Debian') == 'Debian' }}
_appliance_exporter_ports:
  node-exporter: "{{ 9100 + appliance_port_offset | int }}"
  postgres-exporter: "{{ 9187 + appliance_port_offset | int }}"
_appliance_own_exporters: >-
  {{ ['node-exporter'] + ['postgres-exporter'] * _appliance_data if _appliance_exporters else [] }}
# For each role that runs after postgres: whether it is enabled on this host, and the packages it installs.
_appliance_wanted:
  firewall: "{{ appliance_firewall | bool or _appliance_exporters }}"
  node-exporter: "{{ _appliance_exporters }}"
  postgres-exporter: "{{ _appliance_exporters and _appliance_data }}"
  vip: "{{ _appliance_data and _appliance_vips | length > 0 }}"
  backup: "{{ _appliance_data and _appliance_backup }}"
  node: true
  pgbouncer: "{{ _appliance_data and appliance_pgbouncer | bool }}"
  haproxy: "{{ appliance_haproxy | bool or 'balancers' in group_names }}"
_appliance_packages:
  firewall: [nftables]
  node-exporter: [prometheus-node-exporter]
  postgres-exporter: [prometheus-postgres-exporter]
  vip: ["{{ 'iproute2' if _appliance_debian else 'iproute' }}"]
  backup: [pgbackrest]
  node: "{{ ['python3-venv'] if _appliance_debian else [_appliance_system.python, 'tar'] }}"
  pgbouncer: [pgbouncer]
  haproxy: [haproxy]
