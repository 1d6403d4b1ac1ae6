"""A dynamic configuration with Patroni's usual values, as `patronictl show-config` of release 4.1 prints it."""

SHOW_CONFIG = """\
check_timeline: false
failsafe_mode: true
loop_wait: 10
master_start_timeout: 300
max_timelines_history: 0
maximum_lag_on_failover: 1048576
maximum_lag_on_syncnode: -1
postgresql:
  parameters:
    cluster_name: shop
    hot_standby: 'on'
    listen_addresses: 0.0.0.0
    log_file_mode: '0640'
    log_line_prefix: '%m [%p] '
    max_connections: 100
    max_locks_per_transaction: 64
    max_prepared_transactions: 0
    max_replication_slots: 10
    max_wal_senders: 10
    max_worker_processes: 8
    port: 5432
    track_commit_timestamp: 'off'
    wal_keep_segments: 8
    wal_level: hot_standby
    wal_log_hints: true
  pg_hba:
  - local all all peer
  - host replication replicator 127.0.0.1/32 md5
  - host all all 0.0.0.0/0 md5
  use_pg_rewind: true
  use_slots: true
primary_stop_timeout: 0
retry_timeout: 10
slots: null
synchronous_mode: false
synchronous_mode_strict: false
ttl: 30
"""
