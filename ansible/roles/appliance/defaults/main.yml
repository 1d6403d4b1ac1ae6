---
# The variables are described in ../meta/argument_specs.yml.

# Cluster
appliance_cluster: main
appliance_source: ""
appliance_config: {}
appliance_restart_pending: false
appliance_user: app
appliance_database: app
appliance_certificate_hosts: []
appliance_raft_port: "{{ 7400 + appliance_port_offset | int }}"
appliance_http_port: "{{ 8008 + appliance_port_offset | int }}"
appliance_postgres_port: "{{ 5432 + appliance_port_offset | int }}"

# Per host
appliance_role: data
appliance_node: {}
appliance_state_dir: /var/lib/{{ _appliance_unit }}
appliance_data_dir: /var/lib/postgresql/{{ _appliance_unit }}/data
appliance_free_mb: 1024
appliance_sysctl: {}
appliance_watchdog: "{{ 'off' if appliance_instance | bool else 'automatic' }}"
appliance_watchdog_softdog: false

# Several clusters
appliance_instance: false
appliance_instance_uid: 0
appliance_port_offset: 0
appliance_contexts: false
appliance_context_name: ""

# PostgreSQL
appliance_postgres_version: 0
appliance_commit_wait_build: true
appliance_commit_wait_builder: ""
appliance_postgres_pgdg: false
appliance_postgres_own_repository: false
appliance_postgres_packages: []
appliance_postgres_memory_mb: 0

# Client routing
appliance_vip: ""
appliance_replica_vip: ""
appliance_vip_interface: ""
appliance_pgbouncer: false
appliance_pgbouncer_port: "{{ 6432 + appliance_port_offset | int }}"
appliance_pgbouncer_settings: {}
appliance_haproxy: false
appliance_haproxy_port: 5000
appliance_haproxy_replica_port: 5001

# Routers
appliance_router_roles: []
appliance_router_listen: 127.0.0.1:6543
appliance_router_options: []
appliance_router_pgbouncer: ""
appliance_router_state: present

# Backups
appliance_backup_path: ""
appliance_backup_s3: {}
appliance_backup_s3_ca_file: ""
appliance_backup_s3_key: ""
appliance_backup_s3_secret: ""
appliance_backup_azure: {}
appliance_backup_azure_key: ""
appliance_backup_gcs: {}
appliance_backup_options: {}
appliance_backup_cipher_pass: ""
appliance_backup_second: {}
appliance_backup_port: "{{ 8432 + appliance_port_offset | int }}"

# Standby cluster
appliance_source_login_user: ""
appliance_source_login_password: ""
appliance_source_login_rewind_user: ""
appliance_source_login_rewind_password: ""
appliance_source_login_ca_file: ""

# Linked sites
appliance_standby_of: ""
appliance_arbiter_port: 7400

# Citus
appliance_citus_packages: []

# Firewall and monitoring
appliance_firewall: false
appliance_firewall_clients: [0.0.0.0/0, "::/0"]
appliance_monitoring_dir: /etc/prometheus/appliance
appliance_prometheus: false
appliance_prometheus_config: {}
appliance_alertmanager_config: {}
appliance_exporters: true

# Staging copy
appliance_staging_of: ""
appliance_staging_mask: ""

# Adoption of running servers
appliance_adopt_from: none
appliance_adopt_source: ""
appliance_adopt_accept: []
appliance_adopt_step: check

# Major upgrades of PostgreSQL
appliance_upgrade_step: upgrade
appliance_upgrade_to: 0
appliance_upgrade_keep_back: ""
appliance_upgrade_max_stop: ""
appliance_upgrade_set: []
appliance_upgrade_keep_current: false
appliance_upgrade_extensions: false
appliance_upgrade_allow_data_loss: false

# Options for a single run
appliance_config_overwrite: []
appliance_guard: true
appliance_guard_timeout: 30
appliance_timeout: 0
appliance_to: ""
appliance_remove: ""
appliance_authority: keep
appliance_rotate_application: false
appliance_restore_stanza: ""
appliance_restore_options: [--latest]
appliance_restore_repo_target_time: ""
appliance_restore_ca_dir: appliance-restored
appliance_logs_dir: appliance-logs
appliance_confirm: ""
appliance_wipe: false
