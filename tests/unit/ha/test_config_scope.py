"""What the scope `operate` may change in the cluster configuration."""

import pytest

from appliance.cluster.config import KNOWN_KEYS, PARAMETER_SECTIONS, read_policy
from appliance.ha.admission.config_scope import OPERATE_KEYS, is_tuning_parameter, needing_admin
from appliance.ha.model.requests import Configure

PRIVILEGED = (
    "ssl_crl_file", "lo_compat_privileges", "basebackup_to_shell.command", "archive_command", "search_path",
    "row_security", "session_replication_role", "log_statement", "log_connections", "password_encryption",
    "unix_socket_permissions", "krb_server_keyfile", "jit_provider", "allow_system_table_mods", "zero_damaged_pages",
    "standard_conforming_strings", "enable_x.command", "pgaudit.log", "cron.database_name", "a_future_parameter",
    "appliance.admits", "ident_file", "temp_tablespaces", "log_file_mode",
)  # fmt: skip


def changes(before, after):
    return needing_admin(read_policy(before), read_policy(after))


@pytest.mark.parametrize("section", PARAMETER_SECTIONS)
def test_only_tuning_parameters_can_be_set_or_removed(section):
    given = {"postgresql": {section: dict.fromkeys((*PRIVILEGED, "work_mem", "Max_Connections"), "1")}}
    assert changes({}, given) == changes(given, {}) == sorted(PRIVILEGED)


def test_an_overridden_value_counts():
    before = {"postgresql": {"parameters": {"ssl_crl_file": "crl.pem"}}}
    after = {"postgresql": {"parameters": {"SSL_CRL_FILE": "crl.pem"}, "parameters_tuned": {"ssl_crl_file": ""}}}
    assert changes(before, after) == ["ssl_crl_file"]


@pytest.mark.parametrize(
    ("document", "named"),
    [
        ({"ttl": 30, "synchronous_mode": "off", "primary_stop_timeout": 9, "backup": {"enabled": True}}, []),
        ({"slots": {"cdc": {"database": "app", "plugin": "pgoutput"}}}, []),
        ({"slots": {"cdc": {"database": "app", "plugin": "/tmp/own.so"}}}, ["slots.cdc.plugin"]),
        ({"api_certificates": "any", "pooled_sessions": "off"}, ["api_certificates", "pooled_sessions"]),
        ({"postgresql": {"pg_ident_replica": ["a b c"]}}, ["postgresql.pg_ident_standby"]),
        ({"postgresql": {"recovery_conf": {"restore_command": "id %f %p"}}}, ["postgresql.recovery_conf"]),
        ({"standby_cluster": {"restore_command": "id %f %p"}}, ["standby_cluster"]),
        ({"roles": ["eve"]}, ["roles"]),
    ],
)
def test_other_settings(document, named):
    assert changes({}, document) == named


def test_every_listed_key_exists():
    assert all(key in KNOWN_KEYS or any(known.startswith(key[:-1]) for known in KNOWN_KEYS) for key in OPERATE_KEYS)
    assert is_tuning_parameter("pg_stat_statements.max")


def test_a_whole_document_without_the_protections_keeps_them_in_force():
    present = {"api_certificates": "members", "pooled_sessions": "pin", "commit_wait": "auto", "ttl": 8}
    replaced = Configure({"ttl": 9}, whole=True).document(present)
    assert read_policy(replaced) == read_policy({**present, "ttl": 9})
    assert changes(present, replaced) == []
    assert "api_certificates" not in Configure({"api_certificates": None}, whole=True).document(present)
