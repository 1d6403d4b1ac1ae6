"""The settings that the scope `operate` may change. Everything that is not listed here needs `admin`."""

from collections.abc import Iterator, Mapping
from dataclasses import fields
from fnmatch import fnmatchcase

from appliance.cluster.config import KNOWN_KEYS, Policy, field_of

OPERATE_KEYS = (
    "ttl", "failure_timeout", "loop_wait", "renew_interval", "guard_margin", "clock_drift", "primary_start_timeout",
    "primary_stop_timeout", "drain_timeout", "maximum_lag_on_failover", "maximum_lag_on_syncnode", "synchronous_mode",
    "synchronous_mode_strict", "synchronous_node_count", "synchronous_cross_site", "commit_wait", "failsafe_mode",
    "failover.*", "zones", "zone_failover.*", "slots", "ignore_slots", "member_slots_ttl", "logical_slots.*",
    "backup.*", "integrity.*", "activity.*", "postgresql.basebackup", "postgresql.use_pg_rewind",
    "accepted_findings",
)  # fmt: skip

TUNING_PARAMETERS: Mapping[str, tuple[str, ...]] = {
    "Memory": (
        "shared_buffers", "*_buffers", "work_mem", "*_work_mem", "hash_mem_multiplier", "huge_pages", "huge_page_size",
        "min_dynamic_shared_memory", "temp_file_limit", "vacuum_buffer_usage_limit",
    ),
    "Limits": (
        "max_connections", "superuser_reserved_connections", "reserved_connections", "max_files_per_process",
        "max_locks_per_transaction", "max_pred_locks_*", "max_prepared_transactions", "max_worker_processes",
        "max_parallel_*", "max_wal_senders", "max_replication_slots", "max_logical_replication_workers",
        "max_sync_workers_per_subscription", "max_active_replication_origins",
    ),
    "Planner": (
        "enable_*", "*_cost", "geqo*", "effective_cache_size", "min_parallel_*", "parallel_leader_participation",
        "default_statistics_target", "constraint_exclusion", "cursor_tuple_fraction", "*_collapse_limit",
        "plan_cache_mode", "recursive_worktable_factor", "gin_pending_list_limit", "jit",
    ),
    "Vacuum": ("autovacuum*", "vacuum_*"),
    "WAL and checkpoints": (
        "checkpoint_*", "max_wal_size", "min_wal_size", "wal_level", "wal_compression", "wal_writer_*",
        "wal_init_zero", "wal_recycle", "wal_skip_threshold", "wal_decode_buffer_size", "commit_delay",
        "commit_siblings", "synchronous_commit", "archive_timeout", "recovery_prefetch",
    ),
    "I/O": (
        "bgwriter_*", "backend_flush_after", "*_io_concurrency", "io_combine_limit", "io_max_*", "io_workers",
        "default_toast_compression",
    ),
    "Replication": (
        "wal_keep_size", "max_slot_wal_keep_size", "hot_standby_feedback", "max_standby_*", "wal_sender_timeout",
        "wal_receiver_timeout", "wal_receiver_status_interval", "wal_retrieve_retry_interval",
    ),
    "Timeouts": (
        "statement_timeout", "lock_timeout", "transaction_timeout", "deadlock_timeout", "idle_*_timeout", "tcp_*",
        "client_connection_check_interval",
    ),
    "Statistics": (
        "track_*", "compute_query_id", "stats_fetch_consistency", "log_checkpoints", "log_lock_waits",
        "log_temp_files", "log_autovacuum_min_duration", "log_min_duration_*", "log_statement_sample_rate",
        "log_recovery_conflict_waits", "log_startup_progress_interval",
    ),
    "Extensions": ("pg_stat_statements.*", "auto_explain.*"),
}  # fmt: skip
"""Patterns by topic. None matches a parameter that names a file or a program, or that decides about access."""

OUTPUT_PLUGINS = ("pgoutput", "test_decoding", "wal2json", "decoderbufs")
"""PostgreSQL loads any other plugin name as a library, even a path."""

_PARAMETER_FIELDS = frozenset(each.name for each in fields(Policy) if each.name.startswith("parameters"))
_DERIVED_FIELDS = frozenset({"start_timeout_set", "stop_timeout_set"})


def is_tuning_parameter(name: str) -> bool:
    """A pattern without a dot matches no parameter of an extension, whose meaning is unknown."""
    patterns = (pattern for group in TUNING_PARAMETERS.values() for pattern in group)
    return any(fnmatchcase(name.lower(), each) and name.count(".") == each.count(".") for each in patterns)


def needing_admin(before: Policy, after: Policy) -> list[str]:
    """Return the changed settings that are not listed."""
    return sorted({*_keys(before, after), *_parameters(before, after), *_plugins(before, after)})


def _keys(before: Policy, after: Policy) -> Iterator[str]:
    for name in {each.name for each in fields(Policy)} - _PARAMETER_FIELDS - _DERIVED_FIELDS:
        if getattr(before, name) == getattr(after, name):
            continue
        keys = [key for key in KNOWN_KEYS if field_of(key).partition(".")[0] == name]
        unlisted = [key for key in keys if not any(fnmatchcase(key, pattern) for pattern in OPERATE_KEYS)]
        if not keys:
            yield "standby_cluster" if name == "source" else name
        elif unlisted:
            is_section = "." in field_of(unlisted[0])
            yield unlisted[0].partition(".")[0] if is_section else unlisted[0]


def _parameters(before: Policy, after: Policy) -> Iterator[str]:
    """Compare each section by itself, because an overridden value takes effect when the override is removed."""
    for section in _PARAMETER_FIELDS:
        old, new = ({(name.lower(), value) for name, value in getattr(p, section).items()} for p in (before, after))
        yield from (name for name, _ in old ^ new if not is_tuning_parameter(name))


def _plugins(before: Policy, after: Policy) -> Iterator[str]:
    for name, slot in after.logical.declared.items():
        known = before.logical.declared.get(name)
        if slot.plugin not in OUTPUT_PLUGINS and (known is None or known.plugin != slot.plugin):
            yield f"slots.{name}.plugin"
