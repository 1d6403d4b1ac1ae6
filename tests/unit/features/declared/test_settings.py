"""The settings `roles` and `databases`: what is accepted, how it is stored, and who may change it."""

import json
import random

import pytest

from appliance.cli.handlers.declared import dropped_by
from appliance.cluster import config_input
from appliance.cluster.config import read_policy
from appliance.cluster.config_formats import needing_format
from appliance.cluster.declared.policy import absent_paths
from appliance.cluster.declared.values import Database, Extension, Membership, Role
from appliance.cluster.records import Right
from appliance.cluster.redaction import hidden_setting
from appliance.ha.admission.config import config_checks
from appliance.input import read_yaml
from tests.unit.api.building import published


def stored(text):
    return config_input.convert(read_yaml(text.encode())).document


def test_names_and_versions_stay_as_typed_and_flags_may_be_spelled():
    document = stored("""
        roles:
          007:
          no: {password: Generated, createdb: YES, connection_limit: "5", member_of: [007, 12], valid_until: 2028-02-29}
        databases:
          2024: {owner: no, schemas: ~, extensions: {a: {version: 1.10}, b: {version: 1.5}, c: }}
    """)
    policy, groups = read_policy(document), {"007": Membership(), "12": Membership()}
    flags = {"login": True, "createdb": True}
    assert policy.roles == {"007": Role(), "no": Role(False, flags, 5, "2028-02-29", "generated", groups)}
    extensions = {"a": Extension(version="1.10"), "b": Extension(version="1.5"), "c": Extension()}
    assert policy.databases == {"2024": Database(owner="no", extensions=extensions)}
    assert (hidden_setting("", document), needing_format(document, 2)) == (document, "databases")


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("roles: shop", "roles: expected a list"),
        ("roles: [{name: shop, password: hunter2}]", "without a leading -"),
        ("roles: {shop: hunter2}", "roles.shop: expected settings"),
        ("roles: {shop: {password: hunter2}}", "stores no passwords"),
        ("roles: {shop: {passwd: hunter2}}", "roles.shop.passwd: unknown setting"),
        ("roles: {shop: {absent: maybe}}", "neither true nor false"),
        ("roles: {shop: {connection_limit: -2}}", "use -1"),
        ("roles: {shop: {valid_until: 2027-02-29}}", "not a date"),
        (f"roles: [{'ä' * 32}]", "63 bytes"),
        ('roles: ["a\\nb"]', "control characters"),
        ('roles: [""]', "not a valid name"),
        ("roles: {postgres: {login: false}}", "reserved"),
        ("roles: {appliance_rewind: {absent: true}}", "reserved"),
        ("roles: {a: {member_of: [b]}, b: {member_of: [a]}}", "member of itself"),
        ("roles: {a: {member_of: [b]}, b: {absent: true}}", "b has absent"),
        ("{roles: {b: {absent: true}}, databases: {d: {owner: b}}}", "b has absent"),
        ("databases: {postgres: {absent: true}}", "depends on this database"),
        ("databases: [template1]", "is a template"),
        ("databases: {d: {schemas: [pg_catalog]}}", "reserved"),
        ("databases: {d: {schemas: {s: {absent: true}}, extensions: {e: {schema: s}}}}", "s has absent"),
        ("{citus: {group: 1, database: d}, roles: [a]}", "from the coordinator"),
        ("{citus: {group: 1, database: d}, databases: [d]}", "from the coordinator"),
        ("{citus: {group: 0, database: d}, databases: {d: {absent: true}}}", "section citus"),
    ],
)
def test_bad_declarations_are_refused_with_the_cause_and_without_a_password(text, cause):
    (problem,) = config_input.problems(stored(text))
    assert cause in problem
    assert "hunter2" not in problem


def test_a_patch_of_one_entry_keeps_the_rest_of_a_list():
    present = stored("databases: {d: {extensions: [a, b, c]}}")
    patch = {"databases": {"d": {"extensions": {"a": {"absent": "yes"}, "b": None}}, "e": None}}
    changed = config_input.changed(present, patch, whole=False)
    assert changed.document == {"databases": {"d": {"extensions": {"a": {"absent": True}, "c": {}}}}}
    assert [note.partition(":")[0] for note in changed.notes] == ["databases.e"]
    assert dropped_by(present, changed.document) == ["databases.d.extensions.a"]


@pytest.mark.parametrize(
    ("present", "patch", "result"),
    [
        ({"absent": True, "owner": "a"}, {"owner": "a"}, {"owner": "a"}),
        ({"absent": True}, {}, {}),
        ({"owner": "a"}, {"owner": None, "schemas": None}, {}),
    ],
)
def test_an_entry_that_a_patch_names_is_declared(present, patch, result):
    changed = config_input.changed({"databases": {"d": present}}, {"databases": {"d": patch}}, whole=False)
    assert changed.document == {"databases": {"d": result}}


@pytest.mark.parametrize("key", ["roles", "databases"])
def test_a_change_needs_the_scope_admin(key):
    state = published().state
    for right, refused in ((Right.ADMIN, []), (Right.OPERATE, ["access.right"])):
        checks = config_checks(state, {**state.config.document, key: ["shop"]}, None, right)
        assert [check.code for check in checks if not check.ok] == refused


KEYS = ("absent", "login", "password", "member_of", "owner", "schemas", "extensions", "version", "valid_until")
LEAVES = (None, True, False, 0, -1, 1.5, "", "a", "b", "yes", "generated", "\0", "\ud800", "2030-01-01", [], {})


def anything(rng, depth=0):
    if depth > 4 or rng.random() < 0.15 * (depth + 1):
        return rng.choice(LEAVES)
    if rng.random() < 0.15:
        return rng.choices(LEAVES, k=rng.randrange(3))
    return {rng.choice(KEYS if depth % 2 else "abc"): anything(rng, depth + 1) for _ in range(rng.randrange(3))}


@pytest.mark.parametrize("seed", range(3))
def test_any_input_is_refused_or_stored_in_a_stable_form_that_drops_only_on_request(seed):
    rng, present, accepted = random.Random(seed), {}, 0
    for _ in range(1000):
        given = {rng.choice(("roles", "databases")): anything(rng)}
        document = config_input.changed(present, given, whole=rng.random() < 0.3).document
        if config_input.problems(document):
            continue
        policy = read_policy(document)
        assert read_policy(config_input.convert(json.loads(json.dumps(document))).document) == policy
        assert "absent" in repr(given) or not dropped_by(present, document)
        assert "'absent': True" in repr(document) or not list(absent_paths(policy.roles, policy.databases))
        present, accepted = document, accepted + 1
    assert accepted > 100
