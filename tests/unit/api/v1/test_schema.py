"""Whatever the schema allows: never a 5xx of ours, an answer that the schema knows, and no change without the right."""

import pytest
import schemathesis
from hypothesis import HealthCheck, given, settings
from schemathesis.specs.openapi import checks

from tests.unit.api.conftest import TOKEN

EXAMPLES = settings(max_examples=10, deadline=None, suppress_health_check=list(HealthCheck))
KEPT = (
    checks.status_code_conformance,
    checks.content_type_conformance,
    checks.response_headers_conformance,
    checks.response_schema_conformance,
)
"""Not that whatever fits the schema is accepted: a duration is more than a text."""
ENDLESS = ["/api/v1/events/stream", "/api/v1/overview/stream"]
LIMIT_S = 10


@pytest.fixture
def operations(url):
    found = schemathesis.openapi.from_url(f"{url}/openapi.json", timeout=60).exclude(path=ENDLESS)
    return [operation.ok() for operation in found.get_all_operations()]


def explore(operations, check):
    for operation in operations:
        EXAMPLES(given(case=operation.as_strategy())(check))()


@pytest.mark.timeout(600)  # generating the requests takes a minute or more, depending on the seed
def test_with_the_right(operations, node):
    def check(case):
        answer = case.call(headers={"Authorization": f"Bearer {TOKEN}"}, timeout=LIMIT_S)
        assert answer.status_code < 500, (case.as_curl_command(), answer.text)
        case.validate_response(answer, checks=KEPT)

    assert len(operations) > 30
    explore(operations, check)


def test_without_the_right(operations, node):
    def check(case):
        answer = case.call(timeout=LIMIT_S)
        assert answer.status_code < 500, (case.as_curl_command(), answer.text)
        assert case.method.upper() == "GET" or answer.status_code in {401, 404, 405}, case.as_curl_command()

    explore(operations, check)
    assert node.requests == []
