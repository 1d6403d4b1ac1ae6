"""What becomes of each key of Patroni's configuration that is not also a key here (Patroni 5.0 and earlier).

A key is renamed, accepted with a note that it is not needed, or refused with its counterpart. A key that would change
who can connect, or where data is, is never just noted.
"""

from collections.abc import Mapping

_RAFT = "the members agree through their embedded Raft"
_TO_LOG = "the node logs to standard error, which systemd collects"
_THREADS = "the node sizes its own threads and queues"
_HOST = "each member takes it from its node.yml"

RENAMED: Mapping[str, str] = {
    "master_start_timeout": "primary_start_timeout",
    "master_stop_timeout": "primary_stop_timeout",
}

_NOT_NEEDED_ANYWHERE = {
    "postgresql.authentication": "the appliance creates its own roles and passwords",
    "postgresql.pg_ctl_timeout": "pg_ctl is not used; see primary_start_timeout and primary_stop_timeout",
    "postgresql.pgpass": "the node keeps its own password file",
    "postgresql.proxy_address": "no address of a proxy is published",
    "postgresql.remove_data_directory_on_diverged_timelines": "a diverged member is always rewound or reinitialized",
    "postgresql.remove_data_directory_on_rewind_failure": "a member that cannot be rewound is always reinitialized",
    "postgresql.rewind": "the node chooses the options of pg_rewind",
    "postgresql.use_slots": "members always use replication slots",
    "postgresql.use_unix_socket": "the node always connects through the Unix socket",
    "postgresql.use_unix_socket_repl": "the node always connects through the Unix socket",
    "postgresql.database": "the node connects to the database postgres",
    "postgresql.create_replica_methods": "standbys are always created with pg_basebackup",
    "postgresql.create_replica_method": "standbys are always created with pg_basebackup",
}

NOT_NEEDED: Mapping[str, str] = {
    **_NOT_NEEDED_ANYWHERE,
    "check_timeline": "timelines are always checked",
    "max_timelines_history": "the history is trimmed automatically",
    "primary_race_backoff": "an election compares the standbys' final WAL positions",
    "retry_timeout": "there is no DCS to retry",
    **dict.fromkeys(
        (f"postgresql.{name}" for name in ("listen", "connect_address", "data_dir", "config_dir")),
        "Patroni ignores it in its dynamic configuration too",
    ),
    **dict.fromkeys(
        (f"postgresql.parameters.{name}" for name in ("listen_addresses", "port")), f"{_HOST} (postgresql.listen)"
    ),
    "postgresql.parameters.cluster_name": f"{_HOST} (name)",
    "postgresql.parameters.unix_socket_directories": f"{_HOST} (postgresql.socket_dir)",
    "postgresql.recovery_conf.recovery_target_timeline": "standbys always follow the latest timeline",
    "postgresql.recovery_conf.standby_mode": "the node decides whether a member is a standby",
}
"""Keys of the dynamic configuration, each with the reason."""

NOT_NEEDED_WHEN_OFF: Mapping[str, str] = {
    "pause": "the cluster is paused with `appliance pause`",
    "standby_cluster": "it names no source",
    "primary_start_timeout": "by default a crash already causes an immediate failover",
    "primary_stop_timeout": "this timeout cannot be disabled, so its default applies",
}
"""Keys of the dynamic configuration that are dropped if they are false, 0 or empty."""

_REFUSED_ANYWHERE = {
    "postgresql.bin_name": "link the programs under their usual names in a directory, and set postgresql.bin_dir",
    "postgresql.custom_conf": "put its settings in postgresql.parameters",
}

REFUSED: Mapping[str, str] = {
    **_REFUSED_ANYWHERE,
    "pause": "remove it, and run `appliance pause`",
    **{
        f"postgresql.{name}": f"set postgresql.{name} in each member's node.yml"
        for name in ("bin_dir", "callbacks", "pre_promote", "before_stop")
    },
    "postgresql.recovery_conf.recovery_min_apply_delay": "set the tag apply_delay on the delayed member",
    "postgresql.recovery_conf.archive_cleanup_command": "set it in postgresql.parameters_standby",
}
"""Keys of the dynamic configuration, each with what to do instead."""

LOCAL_NOT_NEEDED: Mapping[str, str] = {
    **_NOT_NEEDED_ANYWHERE,
    **dict.fromkeys(("namespace", "consul", "etcd", "etcd3", "exhibitor", "kubernetes", "zookeeper"), _RAFT),
    **dict.fromkeys(("thread_pool_size", "thread_stack_size"), _THREADS),
    **dict.fromkeys(("restapi.thread_pool_size", "restapi.request_queue_size", "log.max_queue_size"), _THREADS),
    **dict.fromkeys(("log.dir", "log.file_num", "log.file_size", "log.mode"), _TO_LOG),
    **dict.fromkeys(("log.dateformat", "log.static_fields"), "log lines have a fixed layout"),
    **dict.fromkeys(("log.loggers", "log.traceback_level"), "log.level applies to the whole node"),
    "log.deduplicate_heartbeat_logs": "the node logs only changes",
    "ctl": "the command line uses the node's socket, or `appliance contexts add NAME URL`",
    **dict.fromkeys(("restapi.handshake_timeout", "restapi.request_timeout"), "the API has its own time limits"),
    "restapi.server_tokens": "the header Server is not configurable",
    "watchdog.safety_margin": "the timeout is derived from ttl",
}
"""Keys of Patroni's local file that may appear in node.yml, each with the reason."""

LOCAL_REFUSED: Mapping[str, str] = {
    **_REFUSED_ANYWHERE,
    **{
        key: f"use {counterpart}"
        for key, counterpart in {
            "scope": "cluster",
            "site": "tags.zone",
            "log.type": "log.format",
            "restapi": "the section http",
            "restapi.listen": "http.listen",
            "restapi.connect_address": "http.advertise",
            "restapi.allowlist": "http.allowlist",
            "restapi.allowlist_include_members": "http.allowlist_include_members",
            "restapi.authentication": "http.token_file or `appliance tokens create NAME`",
            "restapi.cafile": "tls.ca",
            "restapi.certfile": "tls.cert with http.tls",
            "restapi.keyfile": "tls.key with http.tls",
            "restapi.keyfile_password": "a key without a password in tls.key",
            "restapi.verify_client": "http.open",
            "restapi.ciphers": "http.tls, whose ciphers are fixed",
            "restapi.http_extra_headers": "a reverse proxy to add headers",
            "restapi.https_extra_headers": "a reverse proxy to add headers",
            "raft.self_addr": "this node's entry in members",
            "raft.partner_addrs": "members",
            "raft.bind_addr": "raft.listen",
            "raft.data_dir": "raft.dir",
            "raft.password": "the section tls",
            "bootstrap.dcs": "bootstrap.config",
            "bootstrap.initdb": "the section initdb",
            "bootstrap.method": "bootstrap.restore",
            "bootstrap.pg_hba": "bootstrap.config.postgresql.pg_hba",
            "bootstrap.post_init": "bootstrap.post_bootstrap",
            "bootstrap.users": "bootstrap.application or bootstrap.post_bootstrap",
            "postgresql.connect_address": "postgresql.advertise",
            "postgresql.config_dir": "postgresql.data_dir, which holds the configuration files",
            "postgresql.parameters.unix_socket_directories": "postgresql.socket_dir",
        }.items()
    },
    **{
        f"postgresql.{name}": f"set postgresql.{name} in the cluster configuration"
        for name in (
            *("pg_hba", "pg_hba_primary", "pg_hba_replica", "pg_ident", "pg_ident_primary", "pg_ident_replica"),
            *("parameters_standby_leader", "pg_hba_standby_leader", "pg_ident_standby_leader"),
            *("parameters_primary", "parameters_replica", "recovery_conf", "use_pg_rewind"),
        )
    },
}
"""Keys of Patroni's local file, each with what to do instead."""


def note(key: str, reason: str) -> str:
    return f"{key}: a setting of Patroni that is not needed here ({reason}); you can remove it"


def refusal(key: str, instead: str) -> str:
    return f"{key}: a setting of Patroni that is not accepted here; {instead}"
