"""The file of one's own queries: what it may say."""

import pytest

from appliance.config.queries import read_queries


def test_a_query_needs_nothing_but_itself():
    (query,) = read_queries(b"shop_orders: {query: SELECT 1 AS value, every: 2min, timeout: 500ms}").values()
    assert (query.every, query.timeout, query.role, query.type) == (120.0, 0.5, "any", "gauge")
    assert read_queries(b"") == {}


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("appliance_x: {query: SELECT 1}", "not a valid metric name"),
        ("x-y: {query: SELECT 1}", "not a valid metric name"),
        ("x: {query: SELECT 1, role: boss}", "any, primary or standby"),
        ("x: {query: SELECT 1, timeout: soon}", "2s or 500ms"),
        ("x: {sql: SELECT 1}", "query"),
        ("x: [", "invalid YAML"),
        ("- x", "contains no queries"),
    ],
)
def test_what_is_wrong_is_said(text, said):
    with pytest.raises(ValueError, match=said):
        read_queries(text.encode())
