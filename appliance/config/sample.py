"""The commented file that `appliance node --sample` prints."""

SAMPLE = """\
# Settings of one node: /etc/appliance/node.yml. Validate the file with `appliance node --config FILE --check`.
# Commented-out values are defaults or examples. Settings that all nodes share (ttl, PostgreSQL parameters, ...) are in
# the cluster configuration; bootstrap.config below is only its first version.

name: pg1                          # this node's name; must be listed in members
cluster: shop                      # the same on every node; nodes with another cluster name are rejected
# role: data                       # data: PostgreSQL and a Raft vote; witness: vote only; learner: PostgreSQL only

members:                           # Raft address of each member, the same on every node; use 1, 3, 5 or 7 voters
  pg1: 10.0.0.11:7400
  pg2: 10.0.0.12:7400
  pg3: 10.0.0.13:7400

# state_dir: /var/lib/appliance    # Raft journal, secrets, sockets and, by default, the data directory

# raft:
#   listen: 0.0.0.0:7400
#   advertise:                     # default: this node's entry in members
#   dir:                           # default: <state_dir>/raft; needs a disk with low fsync latency
#   election_timeout: [500ms, 1s]

# http:
#   tls:                           # true: serve HTTPS with the certificate in `tls`; beyond loopback, set it either way
#   client_certificates: true      # false: ask for none, so that clients with one of another CA can connect
#   open: monitoring               # what can be read without a token: all, monitoring, health (status codes) or none
#   rate_limit: 200                # requests per second from one address, except health checks; 0: no limit
#   queries:                       # file of SQL queries to export as custom metrics
#   listen: 0.0.0.0:8008
#   advertise:                     # default: the listen host, or the host in members
#   socket:                        # default: <state_dir>/run/api.sock; used by the local `appliance` command
#   token_file:                    # default: <state_dir>/api.token; holds an admin token for remote changes
#   allowlist: []                  # only these addresses, networks or host names may make changes; empty: all
#   allowlist_include_members: false   # true: the members' addresses are on the allowlist too

# tls:                             # required beyond loopback, or `tls: off`; `appliance init` creates the files
#   ca: /etc/appliance/tls/ca.crt
#   cert: /etc/appliance/tls/node.crt
#   key: /etc/appliance/tls/node.key
#   ca_key:                        # default: ca.key next to ca, if it exists; lets the node renew its certificate
#   required: true                 # false: also accept unencrypted members, while TLS is enabled member by member
#   server_ca:                     # your company's CAs for server certificates; the same file on every member
#   server_cert:                   # a certificate for clients of PostgreSQL, PgBouncer and HTTPS; default: cert
#   server_key:

# postgresql:
#   listen: 0.0.0.0:5432           # several hosts: 10.0.0.11,127.0.0.1:5432
#   advertise:                     # default: the first listen host, or the host in members
#   data_dir:                      # default: <state_dir>/data
#   wal_dir:                       # default: in the data directory
#   bin_dir:                       # default: PATH, then the newest /usr/lib/postgresql/*/bin or /usr/pgsql-*/bin
#   bin_dirs: {}                   # other major versions in unusual places, like {17: /opt/pg17/bin}
#   socket_dir:                    # default: <state_dir>/run
#   parameters:                    # only parameters that differ on this host
#     effective_cache_size: 12GB
#   memory_mb: 0                   # memory for which PostgreSQL is tuned; 0: an equal share of the host's
#   environment: {}                # variables for PostgreSQL and the commands below, like {AWS_PROFILE: wal}
#   client_ca:                     # CAs of client certificates; default: tls.ca
#   basebackup: {}                 # options of pg_basebackup on this host, like {max-rate: 100M}
#   prewarm_interval: 5min         # with the extension pg_prewarm: how often a standby loads the primary's cache
#   pre_promote:                   # command to run before promotion; a non-zero exit code cancels the promotion
#   before_stop:                   # command to run before PostgreSQL is stopped; the stop waits for it
#   callbacks:                     # commands; each receives the event name, the role and the cluster name
#     on_start:
#     on_stop:
#     on_restart:
#     on_reload:
#     on_role_change:              # for example /usr/local/bin/notify.sh
#     timeout: 60s
#     primary_role: primary        # or master, for scripts that were written for Patroni 3

# initdb:                          # used once, by the node that creates the first data directory
#   locale: C.UTF-8
#   encoding: UTF8
#   wal-segsize: 16MB
#   locale-provider:               # libc, icu or builtin; this and the next keys are passed to initdb if they are set
#   icu-locale:
#   icu-rules:
#   builtin-locale:
#   lc-collate:
#   lc-ctype:
#   lc-monetary:
#   lc-numeric:
#   lc-time:
#   text-search-config:
#   allow-group-access: false      # true: the group of PostgreSQL's user can read the data directory
#   data-checksums: true           # cannot be turned off

# adopt:                           # written by `appliance adopt plan`; see docs/how-to/migrate-from-patroni.md
#   from: patroni                  # patroni, repmgr, debian or pgdata
#   file: /etc/patroni/config.yml  # the old manager's configuration
#   not_kept: {}                   # its settings that have no counterpart

# bootstrap:                       # used once, by `appliance bootstrap`
#   config:                        # first version of the cluster configuration
#     ttl: 6s
#     maximum_lag_on_failover: 1MB
#     postgresql:
#       parameters:
#         max_connections: 200
#   application:                   # a role and its database; the password is generated, see `appliance dsn`
#     user: app
#     database: app
#   restore:                       # command that restores a backup instead of initdb; receives the target directory
#   post_bootstrap:                # command that receives a connection string; a failure aborts the bootstrap
#   tune: false                    # true: derive PostgreSQL's settings from the hosts, like `appliance config tune`
#   instances: 1                   # PostgreSQL servers that will share this host, if not all are installed yet

# tags:
#   nofailover: false              # true: promoted only on request, or if no other member has every commit
#   failover_priority: 1           # among candidates with the same WAL position, the highest wins
#   nosync: false                  # true: never a synchronous standby
#   sync_priority: 1               # with synchronous_mode on, the highest is preferred as synchronous standby
#   noloadbalance: false           # true: /replica returns 503, so load balancers send no reads
#   replicatefrom: pg2             # cascade from that standby while it is streaming, otherwise use the primary
#   clonefrom: false               # true: take base backups from this standby instead of the primary
#   nostream: false                # true: restore WAL with postgresql.recovery_conf.restore_command, do not stream
#   apply_delay: 1h                # delay WAL replay by this long; requires nofailover
#   zone: east                     # one of `zones` in bootstrap.config; synchronous_mode on also uses another zone
#   custom: {site: berlin}         # your own tags

# vip:                             # virtual IPs; the node must start with CAP_NET_ADMIN and CAP_NET_RAW
#   primary:                       # for writes, like 10.0.0.10
#   replica:                       # for reads: on a standby, or on the primary if no standby is available
#   interface: ""                  # default: the interface whose subnet contains the address

# pgbouncer:                       # a local PgBouncer, configured with the output of `appliance config pgbouncer`
#   port: 6432
#   drain_timeout: 3s              # how long a planned stop waits for open transactions
#   pause_timeout: 15s             # if set, PgBouncer is resumed even while a slow stop progresses

# backup:                          # the same on every node; then run `appliance config set backup.enabled=true`
#   repository:                    # one of path, s3, azure and gcs
#     path: /mnt/backup            # a directory that all members share
#     # s3:
#     #   endpoint: s3.amazonaws.com
#     #   bucket: shop-backups
#     #   region: us-east-1
#     #   prefix: ""               # a folder in the bucket
#     #   uri_style: host          # path: the bucket is not part of the host name
#     #   ca_file:                 # default: the system's CA certificates
#     #   key_type: shared         # shared: keys from secrets_file; auto: the cloud instance's role
#     # azure:                     # also takes endpoint, prefix, uri_style, ca_file and key_type
#     #   account: shopbackups
#     #   container: postgres
#     # gcs:                       # also takes endpoint, prefix, ca_file and key_type
#     #   bucket: shop-backups
#     #   key_file: /etc/appliance/gcs.json
#   secrets_file:                  # mode 0600; lines `NAME: VALUE` for s3_key, s3_secret, azure_key and cipher_pass
#   options: {}                    # further options of pgBackRest, like compress-level
#   processes: 2                   # parallel pgBackRest processes
#   port: 8432                     # the primary listens there while a standby takes a backup
#   program:                       # default: pgbackrest in PATH
#   second:                        # repository, secrets_file and options of a second one; then set backup.second=true

# source_login:                    # how a standby cluster logs in to its source; the same on every node
#   user: replicator               # a role of the source with REPLICATION
#   rewind_user:                   # a role that may run pg_rewind; without one, diverged members are reinitialized
#   passfile: /etc/appliance/source.pgpass  # their passwords in the format of .pgpass, with mode 0600
#   ca:                            # verify the source's certificate with this CA certificate

# webhooks:                        # receivers of cluster events; the same on every node
#   urls: []                       # like [https://hooks.example.com/shop]
#   secret_file:                   # file with the secret that signs request bodies
#   timeout: 5s

# log:
#   level: info                    # debug, info, warning, error
#   format: auto                   # json, pretty; auto: pretty on a terminal

# watchdog:
#   mode: off                      # automatic: use the device if it works; required: no promotion without it
#   device: /dev/watchdog
"""
