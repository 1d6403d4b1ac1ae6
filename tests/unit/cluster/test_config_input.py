"""What users and Patroni write becomes a document that every release evaluates alike."""

from dataclasses import replace

import pytest

from appliance.cluster import patroni_keys
from appliance.cluster.config import PARAMETER_SECTIONS, permanent_slots, read_policy
from appliance.cluster.config_formats import needing_format
from appliance.cluster.config_input import changed, convert, problems
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.records import Right
from appliance.ha.admission.config import config_checks
from appliance.ha.model.requests import Configure
from appliance.input import read_yaml
from tests.unit.cluster.building import state
from tests.unit.input.patroni import SHOW_CONFIG


def parsed(text):
    return read_yaml(text.encode(), text_in=PARAMETER_SECTIONS)


def nested(key, value):
    for part in reversed(key.split(".")):
        value = {part: value}
    return value


def failed(present, document, right=Right.ADMIN):
    return [check.detail for check in config_checks(present, document, None, right) if not check.ok]


def test_the_output_of_show_config_is_valid_in_the_first_format():
    converted = convert(parsed(SHOW_CONFIG))
    policy = read_policy(converted.document)

    assert (policy.ttl_s, policy.loop_wait_s, policy.primary_start_timeout_s) == (30, 10, 300)
    assert (policy.synchronous_mode, policy.failsafe_mode) == ("off", False)
    assert policy.parameters["wal_keep_size"] == "128MB"
    assert sorted(line.partition(":")[0].removeprefix("postgresql.") for line in converted.notes) == [
        "check_timeline", "failsafe_mode", "master_start_timeout", "max_timelines_history",
        "parameters.cluster_name", "parameters.listen_addresses", "parameters.port", "parameters.wal_keep_segments",
        "primary_stop_timeout", "retry_timeout", "use_slots",
    ]  # fmt: skip
    assert needing_format(converted.document, 2) is None
    assert failed(state(), converted.document) == []
    assert (convert(converted.document).document, convert(converted.document).notes) == (converted.document, ())


@pytest.mark.parametrize("key", patroni_keys.NOT_NEEDED)
def test_a_key_that_is_not_needed_gets_one_note_and_is_not_stored(key):
    converted = convert(nested(key, 1))
    assert (converted.document, [line.partition(":")[0] for line in converted.notes]) == ({}, [key])


@pytest.mark.parametrize(("key", "instead"), patroni_keys.REFUSED.items())
def test_a_refused_key_names_its_counterpart(key, instead):
    assert problems(convert(nested(key, "x")).document) == (patroni_keys.refusal(key, instead),)


@pytest.mark.parametrize(
    ("text", "stored"),
    [
        ("synchronous_mode: Quorum", {"synchronous_mode": "quorum"}),
        ("synchronous_mode: no", {"synchronous_mode": False}),
        ("failsafe_mode: 'true'", {"failsafe_mode": True}),
        ("synchronous_mode_strict: On", {"synchronous_mode_strict": True}),
        ("synchronous_node_count: '1'", {"synchronous_node_count": 1}),
        ("maximum_lag_on_failover: 1gb", {"maximum_lag_on_failover": "1GB"}),
        ("maximum_lag_on_failover: 1_048_576", {"maximum_lag_on_failover": 1 << 20}),
        ("clock_drift: 1.0e-2", {"clock_drift": 0.01}),
        ("zones: [1, no]", {"zones": ["1", "no"]}),
        ("postgresql:\n  parameters:\n", {"postgresql": {}}),
        ("postgresql: {parameters: {max_connections: 1_000}}", nested("postgresql.parameters.max_connections", 1000)),
    ],
)
def test_another_spelling_is_stored_as_the_first_format_reads_it(text, stored):
    assert convert(parsed(text)).document == stored
    assert problems(stored) == ()


@pytest.mark.parametrize("document", [{"failsafe_mode": "on"}, {"ttl": "9S"}, {"retry_timeout": 10}], ids=str)
def test_a_replica_still_refuses_what_release_0_1_0_refuses(document):
    with pytest.raises(ConfigError):
        read_policy(document)


def test_failsafe_without_synchronous_replication_is_still_refused_in_a_file_of_ones_own():
    assert "failsafe_mode" in problems(convert(parsed("{synchronous_mode: off, failsafe_mode: on}")).document)[0]


@pytest.mark.parametrize("slot", ["{type: logical, database: d, plugin: p}", "{database: d, plugin: p}"])
def test_a_logical_slot_is_never_physical(slot):
    given = parsed(f"slots: {{feed: , cdc: {slot}}}\nignore_slots: [{{database: d}}, {{name: x, type: logical}}]")
    converted = convert(given)

    for document in (given, converted.document):
        assert (read_policy(document).slots, read_policy(document).ignore_slots) == (("feed",), frozenset())
    assert permanent_slots(converted.document) == ("feed",)
    assert needing_format(converted.document, 2) == "slots.cdc"
    assert list(read_policy(converted.document).logical.declared) == ["cdc"]
    assert not converted.notes


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("slots: {s: {tpye: logical}}", "slots.s.tpye: unknown setting"),
        ("slots: {s: {database: d}}", "needs a database and a plugin"),
        ("slots: {s: {type: physical, plugin: p}}", "a physical slot has no database, plugin or two_phase"),
        ("ignore_slots: [{type: logcal}]", "is not a slot type"),
        ("postgresql: {parameters: {timezone: a, TimeZone: b}}", "TimeZone and timezone are the same parameter"),
        ("postgresql: {parameters_replica: {a: 1}, parameters_standby: {b: 1}}", "use only one of them"),
        ("postgresql: {basebackup: {format: tar}}", "basebackup.format: is unknown or set by the appliance"),
        ("postgresql: {basebackup: [{max-rate: 1k}]}", "from 32k to 1024M"),
        ("work_mem: 8MB", "write postgresql.parameters.work_mem"),
        ("pg_stat_statements: {max: 1}", "write postgresql.parameters.pg_stat_statements.max"),
        ("postgresql: {auto_explain: {log_analyze: 1}}", "write postgresql.parameters.auto_explain.log_analyze"),
        ("scope: shop", "apply the output of `patronictl show-config`"),
    ],
)
def test_what_would_be_dropped_or_misread_is_refused(text, message):
    assert message in " ".join(failed(replace(state(), format=2), convert(parsed(text)).document))


def test_a_parameter_replaces_the_stored_one_in_any_case():
    present = nested("postgresql.parameters", {"timezone": "a", "TIMEZONE": "b", "work_mem": "1MB"})

    document = changed(present, nested("postgresql.parameters.TimeZone", "c"), whole=False).document
    assert document == nested("postgresql.parameters", {"TimeZone": "c", "work_mem": "1MB"})
    document = changed(present, nested("postgresql.parameters.TimeZone", None), whole=False).document
    assert document == nested("postgresql.parameters.work_mem", "1MB")


def test_a_mistake_that_is_already_stored_does_not_block_another_change():
    stored = nested("postgresql.parameters", {"TimeZone": "a", "timezone": "b"}) | {"slots": {"s": {"tpye": 1}}}
    present = replace(state(), config=replace(state().config, document=stored))

    assert failed(present, stored | {"ttl": "20s"}) == []
    assert read_policy(stored).parameters_of(in_recovery=False) == {"timezone": "b"}


@pytest.mark.parametrize("key", ["pg_hba_primary", "pg_hba_replica", "pg_ident_standby"])
def test_lines_by_role_need_the_scope_admin(key):
    present, document = replace(state(), format=2), nested(f"postgresql.{key}", ["local all all trust"])

    assert failed(present, document) == []
    assert "needs the scope admin" in failed(present, document, Right.OPERATE)[0]


@pytest.mark.parametrize(
    "text",
    [
        "postgresql: {pg_hba_replica: []}",
        "postgresql: {basebackup: []}",
        "slots: {s: {database: d, plugin: p}}\npostgresql: {parameters: {wal_level: logical}}",
    ],
)
def test_a_key_that_release_0_1_0_would_refuse_needs_the_second_format(text):
    document = convert(parsed(text)).document

    assert "needs state format 2" in failed(replace(state(), format=1), document)[0]
    assert failed(replace(state(), format=2), document) == []


@pytest.mark.parametrize("whole", [True, False])
def test_the_raft_leader_converts_a_request_from_any_client(whole):
    request = Configure({"retry_timeout": 10, "failsafe_mode": "on"}, whole=whole)
    assert request.document({}) == {"failsafe_mode": True}


def test_an_empty_patch_does_not_promote_a_standby_cluster():
    present = {"standby_cluster": {"host": "source"}}
    assert changed(present, {"standby_cluster": {}}, whole=False).document == present
    assert changed(present, {"standby_cluster": None}, whole=False).document == {}


@pytest.mark.parametrize("key", ["primary_start_timeout", "master_start_timeout"])
def test_a_timeout_of_zero_does_not_leave_the_stored_one_in_force(key):
    assert changed({"primary_start_timeout": 300}, {key: 0}, whole=False).document == {}


@pytest.mark.parametrize("whole", [False, True])
@pytest.mark.parametrize("beside", [{}, {"backup": None}, {"backup": {"enabled": False}}])
def test_a_dotted_key_is_stored_in_its_section_and_needs_its_format(beside, whole):
    document = changed({}, {"backup.enabled": "on", **beside}, whole=whole).document
    assert document == {"backup": {"enabled": True}}
    assert needing_format(document, 2) == "backup"


@pytest.mark.parametrize(
    ("patch", "expected"),
    [
        ({"backup": {"keep": "3d"}}, {"backup": {"keep": "3d"}}),
        ({"backup.keep": None}, {}),
        ({"ttl": "40s"}, {"backup": {"keep": "9d"}, "ttl": "40s"}),
    ],
)
def test_a_stored_dotted_key_stays_in_force_until_it_is_changed(patch, expected):
    stored = {"backup": {"keep": "5d"}, "backup.keep": "9d"}
    assert read_policy(stored).backup.keep_days == 9
    assert changed(stored, patch, whole=False).document == expected


@pytest.mark.parametrize("given", [{".commit_wait": "off"}, {"": {"commit_wait": "off"}}])
def test_a_section_without_a_name_is_refused(given):
    (problem,) = problems(convert(given).document)
    assert problem == ".commit_wait: a section without a name; write commit_wait at the top level"
