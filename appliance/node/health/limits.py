"""Check the limits of the whole server: transaction IDs, connections and the lifetime of certificates."""

from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from cryptography import x509

from appliance.ha.model.observation import Alert
from appliance.node.health.logins import Logins
from appliance.postgres.config import subscriptions
from appliance.postgres.util.errors import PostgresError

SERVER = f"""
WITH valid AS (SELECT * FROM pg_database WHERE datconnlimit <> -2),
open AS (SELECT sum(hashtext(oid || datname))::text AS digest, json_agg(datname) AS names FROM valid WHERE datallowconn)
SELECT json_build_object(
  'digest', digest,
  'databases', CASE WHEN digest <> $1 THEN names END,
  'xid', (SELECT json_build_array(age(datfrozenxid), datname) FROM valid ORDER BY age(datfrozenxid) DESC LIMIT 1),
  'multixact', (
    SELECT json_build_array(mxid_age(datminmxid), datname) FROM valid ORDER BY mxid_age(datminmxid) DESC LIMIT 1),
  'member_files', (SELECT count(*) FROM pg_ls_dir('pg_multixact/members', true, false) AS f WHERE length(f) <= 5),
  'connections', (SELECT count(*) - 1 FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend'),
  'restored', ARRAY({subscriptions.MARKED}),
  'no_checksums', current_setting('data_checksums') = 'off',
  'log_line_prefix', current_setting('log_line_prefix'),
  'page_layout', ARRAY(SELECT setting::int FROM pg_settings WHERE name IN ('block_size', 'segment_size') ORDER BY name),
  'checksum_failures', ARRAY(
    SELECT datname FROM (SELECT oid, datname FROM valid UNION ALL SELECT 0, 'the shared catalogs') AS counted
    WHERE pg_stat_get_db_checksum_last_failure(oid) > to_timestamp($2::float8) ORDER BY oid LIMIT 3),
  'preloaded', ARRAY(SELECT json_build_array(name ~* '^session', setting) FROM (
    (SELECT DISTINCT ON (lower(name)) name, setting FROM pg_file_settings
      WHERE name ~* '^((shared|session)_preload_libraries|archive_library)$' ORDER BY lower(name), seqno DESC)
    UNION SELECT 'session', split_part(line, '=', 2) FROM pg_db_role_setting, unnest(setconfig) AS line
      WHERE starts_with(line, 'session_preload_libraries=')
    UNION SELECT 'slot', plugin::text COLLATE "default" FROM pg_replication_slots WHERE plugin IS NOT NULL) AS lists),
  'directories', (SELECT json_object_agg(name, setting) FROM pg_config WHERE name IN ('PKGLIBDIR', 'SHAREDIR')),
  'settings', (SELECT json_object_agg(name, current_setting(name, true)) FROM unnest(ARRAY[
    'max_connections', 'superuser_reserved_connections', 'reserved_connections', 'dynamic_library_path', 'ssl',
    'ssl_cert_file', 'ssl_ca_file', 'ssl_crl_file', 'autovacuum_freeze_max_age', 'autovacuum_multixact_freeze_max_age'
  ]) AS name))
FROM open
"""  # noqa: S608
"""The parameter is the last digest. The databases are listed only if they have changed."""
_HOLDERS = """
SELECT to_json(ARRAY(SELECT holder FROM (
  SELECT format('the transaction of process %s', pid), greatest(age(backend_xid), age(backend_xmin))
    FROM pg_stat_activity
  UNION ALL SELECT format('prepared transaction %s', transaction), age(transaction) FROM pg_prepared_xacts
  UNION ALL SELECT format('replication slot %s', slot_name), greatest(age(xmin), age(catalog_xmin))
    FROM pg_replication_slots
) AS holders (holder, age) WHERE age > $1::int / 2 ORDER BY age DESC, holder LIMIT 3))
"""
_OLDEST_TABLE = """
SELECT to_json(ARRAY(SELECT format('%stable %s', CASE relpersistence WHEN 't' THEN 'temporary ' END, oid::regclass)
  FROM pg_class WHERE relkind IN ('r', 'm', 't') AND {age} BETWEEN $1::int / 2 AND 2147483646
  ORDER BY relpersistence <> 't', {age} DESC, oid LIMIT 1))
"""
_COUNTERS = (
    ("xid", "transaction ID", "autovacuum_freeze_max_age", "age(relfrozenxid)"),
    ("multixact", "multixact ID", "autovacuum_multixact_freeze_max_age", "mxid_age(relminmxid)"),
)
_WRAPAROUND, _MEMBER_FILES = 2**31, 82_040
_WARN_SHARE, _WARN_MEMBERS_SHARE, _CRITICAL_SHARE = 0.5, 0.75, 0.98
_VACUUM_SHARE = 0.04
"""The part of the IDs that autovacuum may need to finish, after the configured age has started it."""
_CONNECTIONS_SHARE = 0.9
_EXPIRY_NOTICE = timedelta(days=14)
_FREE_CONNECTIONS = "close idle sessions, use a connection pool, or raise max_connections"


def wraparound_alerts(server: dict[str, Any], logins: Logins, home: str) -> Iterator[Alert]:
    for key, name, setting, table_age in _COUNTERS:
        age, database = server[key]
        share, usual = age / _WRAPAROUND, int(server["settings"][setting]) / _WRAPAROUND + _VACUUM_SHARE
        members = server["member_files"] / _MEMBER_FILES if key == "multixact" else 0.0
        if share < max(_WARN_SHARE, usual) and members < _WARN_MEMBERS_SHARE:
            continue
        holders = []
        for place, sql in ((home, _HOLDERS), (database, _OLDEST_TABLE.format(age=table_age))):
            with suppress(PostgresError), logins.session(place) as ask:
                holders += ask(sql, str(age))
        used = max(share, members)
        message = f"{used:.0%} of the {name} space is used, and writes stop when it is full; oldest: "
        hint = f"end what is named, drop a temporary table or end its session, then run VACUUM in {database}"
        oldest = ", ".join([f"database {database}", *holders])
        yield Alert("wraparound.near", message + oldest, hint, critical=used >= _CRITICAL_SHARE)


def connections_alert(server: dict[str, Any] | None, *, leads: bool) -> Alert | None:
    """`server` is None if not even a superuser could connect."""
    share = 1.0
    if server is not None:
        names = ("max_connections", "superuser_reserved_connections", "reserved_connections")
        total, *reserved = (int(server["settings"][name] or 0) for name in names)
        share = server["connections"] / (total - sum(reserved))
    if share >= 1:
        return Alert("connections.full", "all connection slots for applications are in use", _FREE_CONNECTIONS, leads)
    message = f"more than {_CONNECTIONS_SHARE:.0%} of the connection slots are in use"
    return Alert("connections.high", message, _FREE_CONNECTIONS) if share > _CONNECTIONS_SHARE else None


def certificate_alerts(server: dict[str, Any], data_dir: Path, managed: set[Path], *, leads: bool) -> Iterator[Alert]:
    """Check the operator's own files. The node's renewal watches the `managed` ones."""
    settings, now = server["settings"], datetime.now(UTC)
    for name in ("ssl_cert_file", "ssl_ca_file", "ssl_crl_file") if settings["ssl"] == "on" else ():
        if not settings[name] or (file := data_dir / settings[name]) in managed:
            continue
        hint = "replace the file, then run `appliance reload`"
        try:
            start, end = _validity(name, file.read_bytes())
        except OSError as error:
            yield Alert("certificate.due", f"cannot read {name} {file} ({error.strerror}), so a restart fails", hint)
        except ValueError:
            continue  # OpenSSL accepts more formats
        else:
            if end is not None and end <= now:
                yield Alert("certificate.expired", f"{name} {file} expired on {end:%Y-%m-%d}", hint, leads)
            elif end is not None and end - now < min(_EXPIRY_NOTICE, (end - start) / 5):
                yield Alert("certificate.due", f"{name} {file} expires on {end:%Y-%m-%d}", hint)


def _validity(name: str, content: bytes) -> tuple[datetime, datetime | None]:
    """A chain needs all of its certificates, and a list of CAs needs one."""
    if name == "ssl_crl_file":
        revoked = x509.load_pem_x509_crl(content)
        return revoked.last_update_utc, revoked.next_update_utc
    by_end = sorted(x509.load_pem_x509_certificates(content), key=lambda each: each.not_valid_after_utc)
    chosen = by_end[0 if name == "ssl_cert_file" else -1]
    return chosen.not_valid_before_utc, chosen.not_valid_after_utc
