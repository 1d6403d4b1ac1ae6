"""A configuration that needs a later state format is refused in the words that stored logs were refused in."""

import pytest

from appliance.cluster.config import SETTINGS
from appliance.cluster.config_formats import format_problem
from appliance.cluster.state import FORMAT

TWICE = "daily 01:00,13:00"
LOGICAL = {"type": "logical"}
DEFAULT_ROLE = {"default_role": "owner"}


@pytest.mark.parametrize("key", SETTINGS)
def test_a_setting_is_refused_before_its_format_and_no_longer(key):
    setting = SETTINGS[key]
    section, _, name = key.rpartition(".")
    document = {section: {name: "off"}} if section else {name: "off"}
    assert 1 <= setting.since_format <= FORMAT
    assert all(setting.since_format <= later.since_format <= FORMAT for later in setting.later)
    assert format_problem(document, setting.since_format) is None
    if setting.since_format > 1:
        assert f"state format {setting.since_format}" in format_problem(document, setting.since_format - 1)


@pytest.mark.parametrize(
    ("agreed", "document", "begins"),
    [
        (1, {"roles": {}, "citus": {}, "activity": {}}, "citus: needs state format 2; start and upgrade"),
        (1, {"slots": {"a": LOGICAL}, "postgresql": {"basebackup": [], "pg_hba_primary": []}}, "postgresql.pg_hba_p"),
        (1, {"slots": {"b": LOGICAL, "a": LOGICAL}}, "slots.a: "),
        (2, {"integrity": {}}, "integrity: this value needs state format 3; upgrade"),
        (2, {"integrity": {"verify": TWICE}}, "integrity.verify: "),
        (2, {"backup": {"full": TWICE, "second": True}}, "backup.full: "),
        (2, {"backup": {"second_thoughts": 1}}, "backup.second_thoughts: "),
        (3, {"commit_wait": "off"}, "commit_wait: needs state format 4; upgrade"),
        (4, {"drain_timeout": "1s", "activity": {}}, "activity: needs state format 5; upgrade"),
        (4, {"roles": {"a": DEFAULT_ROLE}, "drain_timeout": "1s"}, "drain_timeout: "),
        (4, {"roles": {"b": DEFAULT_ROLE, "a": DEFAULT_ROLE}}, "roles.a.default_role: "),
        (5, {"activity": {"exempt_databases": []}, "pooled_sessions": "pin"}, "pooled_sessions: this value needs"),
        (5, {"activity": {"exempt_tables": []}}, "activity.exempt_tables: "),
    ],
)
def test_the_refusal_names_the_key_that_it_always_named(agreed, document, begins):
    assert format_problem(document, agreed).startswith(begins)


def test_a_roles_parameters_need_format_7():
    document = {"roles": {"shop": {"parameters": {"statement_timeout": "5s"}}}}
    assert "roles.shop.parameters: needs state format 7" in format_problem(document, 6)
    assert format_problem(document, 7) is None
