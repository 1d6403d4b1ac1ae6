---
argument_specs:
  main:
    short_description: Define and validate the variables of all roles and playbooks
    options:
      appliance_cluster:
        description: Name of the cluster.
        type: str
        default: main
      appliance_instance:
        description: >-
          Run the node as appliance@CLUSTER.service, with its own user and directories, so that it can share its host
          with other clusters. Set it in the inventory. It cannot be changed for an existing node.
        type: bool
        default: false
      appliance_instance_uid:
        description: >-
          The UID of the user postgres-CLUSTER, which appliance_backup_path needs to be equal on all hosts. With 0, each
          host chooses one. An existing user is not changed.
        type: int
        default: 0
      appliance_port_offset:
        description: A number to add to the default ports of Raft, HTTP, PostgreSQL, PgBouncer and backups.
        type: int
        default: 0
      appliance_contexts:
        description: >-
          Let site.yml, rotate_certs.yml and destroy.yml update the cluster's context in contexts.toml on the
          controller. contexts.yml always does.
        type: bool
        default: false
      appliance_context_name:
        description: The name of that context. If empty, it is the name of the cluster.
        type: str
        default: ""
      appliance_source:
        description: >-
          A checkout, wheel, sdist, wheelhouse, bundle or pg-appliance==VERSION to install. If empty, this checkout is
          used.
        type: str
        default: ""
      appliance_config:
        description: >-
          Settings to merge into the cluster configuration. A null value resets a setting. The section standby_cluster
          is used only at bootstrap.
        type: dict
        default: {}
      appliance_config_overwrite:
        description: The dotted keys in which the inventory replaces a value that an operator has set with config set.
        type: list
        elements: str
        default: []
      appliance_restart_pending:
        description: Run a rolling restart if a changed setting needs one. A single data node restarts in place.
        type: bool
        default: false
      appliance_user:
        description: >-
          The application's database role, created at bootstrap. Its password is generated and stays on the nodes.
        type: str
        default: app
      appliance_database:
        description: The application's database, created at bootstrap.
        type: str
        default: app
      appliance_certificate_hosts:
        description: Additional host names or addresses that clients use, to include in the node certificates.
        type: list
        elements: str
        default: []
      appliance_raft_port:
        description: Port for Raft traffic between the nodes.
        type: int
        default: "{{ 7400 + appliance_port_offset | int }}"
      appliance_http_port:
        description: Port for health checks, the HTTP API and the status page.
        type: int
        default: "{{ 8008 + appliance_port_offset | int }}"
      appliance_postgres_port:
        description: Port for PostgreSQL.
        type: int
        default: "{{ 5432 + appliance_port_offset | int }}"
      appliance_address:
        description: >-
          Address at which the other members reach this host. Set it in the inventory. Defaults to ansible_host, or else
          to the inventory name.
        type: str
      appliance_role:
        description: >-
          A data node runs PostgreSQL and votes. A witness only votes. A learner runs PostgreSQL but does not vote.
        type: str
        choices: [data, witness, learner]
        default: data
      appliance_node:
        description: Settings to merge into node.yml. Every user on the host can read that file.
        type: dict
        default: {}
      appliance_state_dir:
        description: Directory for the Raft state, certificates and passwords.
        type: str
        default: /var/lib/{{ _appliance_unit }}
      appliance_data_dir:
        description: >-
          The PostgreSQL data directory. It must not be a mount point, because its parent will be owned by postgres.
        type: str
        default: /var/lib/postgresql/{{ _appliance_unit }}/data
      appliance_free_mb:
        description: Free space in MB that a new node needs on each of its disks.
        type: int
        default: 1024
      appliance_sysctl:
        description: Kernel parameters for hosts with PostgreSQL. One that you remove keeps its value until a reboot.
        type: dict
        default: {}
      appliance_watchdog:
        description: Watchdog mode. With automatic, /dev/watchdog is used if it exists. It serves one cluster only.
        type: str
        choices: ["off", automatic, required]
        default: "{{ 'off' if appliance_instance | bool else 'automatic' }}"
      appliance_watchdog_softdog:
        description: Load the kernel's software watchdog (softdog), for hosts without a watchdog device.
        type: bool
        default: false
      appliance_postgres_version:
        description: >-
          PostgreSQL major version. 0 selects the distribution's version, or 17 on EL. Versions other than the
          distribution's are installed from PGDG. For an existing cluster, it must be the version that the cluster runs.
        type: int
        default: 0
      appliance_commit_wait_build:
        description: Install a C compiler, and build the commit wait and session modules. A failure stops the run.
        type: bool
        default: true
      appliance_commit_wait_builder:
        description: >-
          The data node that builds the module for all hosts, which then need no compiler. They must have the same
          system and PostgreSQL version. If empty, each host builds its own.
        type: str
        default: ""
      appliance_postgres_pgdg:
        description: Always install PostgreSQL from the PGDG repository.
        type: bool
        default: false
      appliance_postgres_own_repository:
        description: Never add the PGDG repository, because the hosts' own package sources have the version.
        type: bool
        default: false
      appliance_postgres_packages:
        description: >-
          Additional packages, such as extensions. {major} stands for the PostgreSQL major version, as in
          postgresql-{major}-postgis-3.
        type: list
        elements: str
        default: []
      appliance_postgres_memory_mb:
        description: >-
          Memory in MB from which the initial PostgreSQL parameters are derived. 0 uses the host's memory, divided by
          the number of its clusters with PostgreSQL. The smallest data member decides.
        type: int
        default: 0
      appliance_vip:
        description: Virtual IP that follows the primary. It must be an unused address in the hosts' network.
        type: str
        default: ""
      appliance_replica_vip:
        description: A second virtual IP, for read-only connections.
        type: str
        default: ""
      appliance_vip_interface:
        description: Network interface for the virtual IPs. If empty, the interface whose subnet contains them is used.
        type: str
        default: ""
      appliance_pgbouncer:
        description: Run PgBouncer on every node that has PostgreSQL.
        type: bool
        default: false
      appliance_pgbouncer_port:
        description: Port for PgBouncer.
        type: int
        default: "{{ 6432 + appliance_port_offset | int }}"
      appliance_pgbouncer_settings:
        description: Additional settings for pgbouncer.ini.
        type: dict
        default: {}
      appliance_haproxy:
        description: Run HAProxy on the nodes. Hosts in the group balancers always run it.
        type: bool
        default: false
      appliance_haproxy_port:
        description: HAProxy port for read-write connections.
        type: int
        default: 5000
      appliance_haproxy_replica_port:
        description: HAProxy port for read-only connections.
        type: int
        default: 5001
      appliance_backup_path:
        description: >-
          Enable backups to this existing directory, which all hosts with PostgreSQL must share, for example over NFS.
        type: str
        default: ""
      appliance_backup_s3:
        description: >-
          Enable backups to S3, with the settings of backup.repository.s3 in node.yml, such as endpoint, bucket and
          region.
        type: dict
        default: {}
      appliance_backup_s3_ca_file:
        description: A file on the controller with the CA certificates of the S3 endpoint, if it has a private CA.
        type: str
        default: ""
      appliance_backup_s3_key:
        description: The S3 access key ID.
        type: str
        default: ""
      appliance_backup_s3_secret:
        description: The S3 secret access key.
        type: str
        default: ""
      appliance_backup_azure:
        description: Enable backups to Azure, with the settings of backup.repository.azure in node.yml.
        type: dict
        default: {}
      appliance_backup_azure_key:
        description: The account key, or the shared access signature.
        type: str
        default: ""
      appliance_backup_gcs:
        description: Enable backups to GCS, with the settings of backup.repository.gcs in node.yml.
        type: dict
        default: {}
      appliance_backup_options:
        description: Further options of pgBackRest, as in backup.options in node.yml.
        type: dict
        default: {}
      appliance_backup_cipher_pass:
        description: >-
          Passphrase that encrypts the repository. It cannot be changed later, and no backup can be restored without it.
        type: str
        default: ""
      appliance_backup_second:
        description: Enable a second backup repository. It inherits no secrets or options from the first one.
        type: dict
        default: {}
        options:
          path: {description: Like appliance_backup_path., type: str}
          s3: {description: Like appliance_backup_s3., type: dict}
          s3_ca_file: {description: Like appliance_backup_s3_ca_file., type: str}
          s3_key: {description: Like appliance_backup_s3_key., type: str}
          s3_secret: {description: Like appliance_backup_s3_secret., type: str}
          azure: {description: Like appliance_backup_azure., type: dict}
          azure_key: {description: Like appliance_backup_azure_key., type: str}
          gcs: {description: Like appliance_backup_gcs., type: dict}
          options: {description: Like appliance_backup_options., type: dict}
          cipher_pass: {description: Like appliance_backup_cipher_pass., type: str}
      appliance_backup_port:
        description: Port on which the primary listens while a standby takes a backup.
        type: int
        default: "{{ 8432 + appliance_port_offset | int }}"
      appliance_source_login_user:
        description: For a standby cluster, a role of the source with REPLICATION.
        type: str
        default: ""
      appliance_source_login_password:
        description: The password of appliance_source_login_user.
        type: str
        default: ""
      appliance_source_login_rewind_user:
        description: A role of the source that may run pg_rewind. Without one, diverged members are reinitialized.
        type: str
        default: ""
      appliance_source_login_rewind_password:
        description: The password of appliance_source_login_rewind_user.
        type: str
        default: ""
      appliance_source_login_ca_file:
        description: A file on the controller with the CA certificate that verifies the source.
        type: str
        default: ""
      appliance_standby_of:
        description: >-
          The name of the cluster whose hosts are in the group peer_site. A new cluster is linked to it and bootstrapped
          as its standby site. A cluster that is already bootstrapped is not changed.
        type: str
        default: ""
      appliance_arbiter_port:
        description: For arbiter.yml, the port on which both sites reach the arbiter.
        type: int
        default: 7400
      appliance_router_roles:
        description: The PostgreSQL roles that can log in through this host's router. Empty means appliance_user.
        type: list
        elements: str
        default: []
      appliance_router_listen:
        description: The router's address for writes. Reads and sessions use the next two ports.
        type: str
        default: 127.0.0.1:6543
      appliance_router_options:
        description: Further arguments of `appliance router run`, such as --zone=a.
        type: list
        elements: str
        default: []
      appliance_router_pgbouncer:
        description: The path of your own PgBouncer program for the router. Empty installs the package.
        type: str
        default: ""
      appliance_router_state:
        description: With absent, routers.yml removes this host's router and revokes its token.
        type: str
        choices: [present, absent]
        default: present
      appliance_citus_group:
        description: >-
          The number of this host's Citus group: 0 for the coordinator, and 1, 2, ... for the workers. Set it in the
          inventory for every host in nodes, or for none. Each group needs its own appliance_cluster.
        type: int
      appliance_citus_packages:
        description: >-
          The vendor's Citus packages, from a repository that the hosts already have. {major} stands for the PostgreSQL
          version. If empty, Citus must be installed already.
        type: list
        elements: str
        default: []
      appliance_firewall:
        description: >-
          Restrict the Raft and backup ports to members, and the other ports to members and clients. The groups
          peer_site and arbiter get the ports that a link needs.
        type: bool
        default: false
      appliance_firewall_clients:
        description: Client networks that the firewall allows, for applications, balancers, monitoring and operators.
        type: list
        elements: str
        default: [0.0.0.0/0, "::/0"]
      appliance_monitoring_dir:
        description: Directory for Prometheus targets, alert rules and the dashboard on hosts in the group monitoring.
        type: str
        default: /etc/prometheus/appliance
      appliance_prometheus:
        description: >-
          Install and run Prometheus on the hosts in the group monitoring, with the cluster's CA and a token.
          It needs Debian or Ubuntu, and listens on 127.0.0.1:9090. Set it for the group all.
        type: bool
        default: false
      appliance_prometheus_config:
        description: Settings to merge into that Prometheus's configuration, such as alerting. Lists are appended.
        type: dict
        default: {}
      appliance_alertmanager_config:
        description: >-
          The configuration of Alertmanager, with its route and receivers. If it is set, it is installed beside
          that Prometheus, and listens on 127.0.0.1:9093.
        type: dict
        default: {}
      appliance_exporters:
        description: >-
          If the group monitoring has hosts, run the node exporter (port 9100) and the PostgreSQL exporter (port 9187)
          on each member with Debian or Ubuntu. Only those hosts reach them. Set it for the group all.
        type: bool
        default: true
      appliance_staging_of:
        description: The cluster of which this one is a staging copy. Only staging.yml then uses the backup repository.
        type: str
        default: ""
      appliance_staging_mask:
        description: An SQL file on the controller that runs in each new staging copy before any client can connect.
        type: str
        default: ""
      appliance_guard:
        description: Change a member only if the cluster is healthy. Set to false to repair an unhealthy cluster.
        type: bool
        default: true
      appliance_guard_timeout:
        description: Seconds that the appliance_guard check waits for the cluster to become healthy.
        type: int
        default: 30
      appliance_timeout:
        description: Seconds to wait for a copy, a backup or an operation. 0 waits for as long as it progresses.
        type: int
        default: 0
      appliance_adopt_from:
        description: For adopt.yml, what manages the running servers.
        type: str
        choices: [none, patroni, repmgr, debian, pgdata]
        default: none
      appliance_adopt_source:
        description: >-
          For adopt.yml, the manager's configuration file, Debian's VERSION/NAME, or the data directory. Leave it empty
          on a host without a server.
        type: str
        default: ""
      appliance_adopt_accept:
        description: For adopt.yml, the reason codes of failing checks to accept.
        type: list
        elements: str
        default: []
      appliance_adopt_step:
        description: >-
          For adopt.yml, what to do. With check, the nodes are installed and started, but the servers are not changed.
        type: str
        choices: [check, adopt, finish, undo]
        default: check
      appliance_upgrade_step:
        description: >-
          For upgrade_postgres.yml, what to do. With check, the packages are installed and the upgrade is rehearsed, but
          no server is stopped.
        type: str
        choices: [check, upgrade, finish, rollback]
        default: upgrade
      appliance_upgrade_to:
        description: For upgrade_postgres.yml, the new major version. The steps check and upgrade need it.
        type: int
        choices: [0, 15, 16, 17, 18, 19]
        default: 0
      appliance_upgrade_keep_back:
        description: >-
          For upgrade_postgres.yml, the standby that stays on the old version, or none. If empty, a spare standby is
          chosen.
        type: str
        default: ""
      appliance_upgrade_max_stop:
        description: >-
          For upgrade_postgres.yml, the downtime after which the upgrade is given up, such as 2min. If empty, it is
          derived from the rehearsal.
        type: str
        default: ""
      appliance_upgrade_set:
        description: For upgrade_postgres.yml, settings under postgresql for the new version, each as KEY=VALUE.
        type: list
        elements: str
        default: []
      appliance_upgrade_keep_current:
        description: For upgrade_postgres.yml, replicate to the kept standby, so that a rollback loses nothing.
        type: bool
        default: false
      appliance_upgrade_extensions:
        description: For upgrade_postgres.yml, run ALTER EXTENSION UPDATE in every database afterwards.
        type: bool
        default: false
      appliance_upgrade_allow_data_loss:
        description: For upgrade_postgres.yml, let a rollback give up all writes on the new version.
        type: bool
        default: false
      appliance_to:
        description: For switchover.yml, the new primary. If empty, the best candidate is chosen.
        type: str
        default: ""
      appliance_remove:
        description: For remove_node.yml, the member to remove.
        type: str
        default: ""
      appliance_authority:
        description: >-
          For rotate_certs.yml, the step of a CA rotation (begin, then finish). With keep, the CA is not replaced.
        type: str
        choices: [keep, begin, finish]
        default: keep
      appliance_rotate_application:
        description: >-
          For rotate_passwords.yml, also rotate the application's password. The old one stops working immediately.
        type: bool
        default: false
      appliance_restore_stanza:
        description: For restore.yml, the stanza to restore. Needed unless the cluster has exactly one.
        type: str
        default: ""
      appliance_restore_options:
        description: For restore.yml, the target and further options of `appliance bootstrap --from-backup`.
        type: list
        elements: str
        default: [--latest]
      appliance_restore_repo_target_time:
        description: For restore.yml, read a versioned bucket as it was at this time, such as "2027-01-03 14:05:00+00".
        type: str
        default: ""
      appliance_restore_ca_dir:
        description: For restore.yml, the directory on the controller that gets the new CA certificate.
        type: str
        default: appliance-restored
      appliance_logs_dir:
        description: For collect_logs.yml, the destination directory on the controller.
        type: str
        default: appliance-logs
      appliance_confirm:
        description: For destroy.yml, the cluster name as confirmation.
        type: str
        default: ""
      appliance_wipe:
        description: For destroy.yml, also delete the data.
        type: bool
        default: false
