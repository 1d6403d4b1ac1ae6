"""No route takes an empty body for an empty configuration."""

import pytest


@pytest.mark.parametrize("path", ["/config", "/api/v1/config"])
@pytest.mark.parametrize("method", ["PUT", "PATCH"])
def test_an_empty_body_changes_nothing(trusted, node, method, path):
    for body in (b"", b" \n", b"null", b"[]", b'""', b"# nothing", b"\xef\xbb\xbf"):
        for kind in ({}, {"content-type": "application/json"}):
            answer = trusted.request(method, path, content=body, headers={"if-match": "*", **kind})
            assert (answer.status_code in {400, 422}, node.requests) == (True, []), (body, answer.text)
