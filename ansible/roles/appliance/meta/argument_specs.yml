---
argument_specs:
  main:
    short_description: The variables of all roles and playbooks, checked
    options:
      appliance_cluster:
        description: Its name.
        type: str
        default: main
      appliance_source:
        description: A checkout, wheel, sdist, wheelhouse or bundle, or pg-appliance==VERSION. Empty is this checkout.
        type: str
        default: ""
      appliance_config:
        description: Merged into the configuration document as it is; null takes a setting back.
        type: dict
        default: {}
      appliance_restart_pending:
        description: Whether a setting that needs it is followed by a rolling restart.
        type: bool
        default: false
      appliance_user:
        description: The application's role, made once. Its password is generated and stays on the nodes.
        type: str
        default: app
      appliance_database:
        description: The application's database, made once.
        type: str
        default: app
      appliance_certificate_hosts:
        description: More names by which clients reach PostgreSQL.
        type: list
        elements: str
        default: []
      appliance_raft_port:
        description: Between the nodes.
        type: int
        default: 7400
      appliance_http_port:
        description: Health checks, API and page.
        type: int
        default: 8008
      appliance_postgres_port:
        description: Of PostgreSQL.
        type: int
        default: 5432
      appliance_address:
        description: By which the others reach it, in the inventory. Without it ansible_host, else its name.
        type: str
      appliance_role:
        description: PostgreSQL and a vote, a vote alone, or PostgreSQL alone.
        type: str
        choices: [data, witness, learner]
        default: data
      appliance_node:
        description: Merged into node.yml as it is, which everybody on the host may read.
        type: dict
        default: {}
      appliance_state_dir:
        description: Consensus, certificates and passwords.
        type: str
        default: /var/lib/appliance
      appliance_data_dir:
        description: What it lies in is given to postgres, so it is no mount point itself.
        type: str
        default: /var/lib/postgresql/appliance/data
      appliance_free_mb:
        description: What a new node needs on each of its disks.
        type: int
        default: 1024
      appliance_watchdog:
        description: Automatic uses /dev/watchdog where there is one.
        type: str
        choices: ["off", automatic, required]
        default: automatic
      appliance_watchdog_softdog:
        description: Load the kernel's own, for hosts without a device.
        type: bool
        default: false
      appliance_postgres_version:
        description: The major version. 0 is the distribution's, on EL 17; any other comes from PGDG.
        type: int
        default: 0
      appliance_postgres_pgdg:
        description: Take it from PGDG in any case.
        type: bool
        default: false
      appliance_postgres_memory_mb:
        description: What the first parameters are chosen by. 0 is all that the first primary's host has.
        type: int
        default: 0
      appliance_vip:
        description: A free address of the hosts' network, which follows the primary.
        type: str
        default: ""
      appliance_replica_vip:
        description: Another one, for reads.
        type: str
        default: ""
      appliance_vip_interface:
        description: Empty is the one whose network the addresses lie in.
        type: str
        default: ""
      appliance_pgbouncer:
        description: Run PgBouncer on every node with PostgreSQL.
        type: bool
        default: false
      appliance_pgbouncer_port:
        description: Of PgBouncer.
        type: int
        default: 6432
      appliance_pgbouncer_settings:
        description: More lines of pgbouncer.ini.
        type: dict
        default: {}
      appliance_haproxy:
        description: Run HAProxy on the nodes. Hosts of the group balancers run it in any case.
        type: bool
        default: false
      appliance_haproxy_port:
        description: For writes.
        type: int
        default: 5000
      appliance_haproxy_replica_port:
        description: For reads.
        type: int
        default: 5001
      appliance_firewall:
        description: Close the Raft port to all but members, and the other ports to all but members and clients.
        type: bool
        default: false
      appliance_firewall_clients:
        description: Networks of applications, balancers, monitoring and operators.
        type: list
        elements: str
        default: [0.0.0.0/0, "::/0"]
      appliance_monitoring_dir:
        description: Where hosts of the group monitoring get targets, rules and dashboard.
        type: str
        default: /etc/prometheus/appliance
      appliance_guard:
        description: Touch no member unless the cluster is whole. False is for mending one that is not.
        type: bool
        default: true
      appliance_guard_timeout:
        description: Seconds that the guard waits for that.
        type: int
        default: 30
      appliance_timeout:
        description: Seconds that a copy, a restart or a switchover is waited for.
        type: int
        default: 3600
      appliance_to:
        description: For switchover, the new primary. Empty is the best candidate.
        type: str
        default: ""
      appliance_remove:
        description: For remove_node, the member.
        type: str
        default: ""
      appliance_authority:
        description: For rotate_certs, the step towards another authority.
        type: str
        choices: [keep, begin, finish]
        default: keep
      appliance_rotate_application:
        description: For rotate_passwords, the application's too. Its old one ends at once.
        type: bool
        default: false
      appliance_logs_dir:
        description: For collect_logs, on the controller.
        type: str
        default: appliance-logs
      appliance_confirm:
        description: For destroy, the cluster's name.
        type: str
        default: ""
      appliance_wipe:
        description: For destroy, remove the data too.
        type: bool
        default: false
