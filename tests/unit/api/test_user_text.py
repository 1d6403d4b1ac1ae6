"""Bodies are read as typed or refused, and text from users stays text in metrics, headers and responses."""

import json

import pytest
from prometheus_client.parser import text_string_to_metric_families

from appliance.api.http.prometheus import Page
from appliance.api.patroni.documents import HEALTH_TAGS_BYTES
from appliance.ha.leader.operator_request import OperatorAnswer
from tests.unit.api.building import member, published, seen, state
from tests.unit.texts import controls_in, texts

ANY = {"if-match": "*"}


@pytest.mark.parametrize(("path", "status"), [("/config", 400), ("/api/v1/config", 422)])
@pytest.mark.parametrize(
    ("body", "cause"),
    [
        ('{"postgresql": {"pg_hba": []}, "postgresql": {}}', "duplicate key 'postgresql'"),
        ('{"a":' * 100 + "1" + "}" * 100, "nested deeper"),
        ("[" * 60_000, "nested deeper"),
        ('{"ttl": NaN}', "NaN"),
        ('{"ttl": "\\ud800"}', "not valid Unicode"),
    ],
    ids=["duplicate key", "deep", "very deep", "NaN", "surrogate"],
)
def test_a_body_that_cannot_be_read_exactly_is_refused(node, trusted, path, status, body, cause):
    answer = trusted.patch(path, content=body, headers=ANY)
    assert (answer.status_code, cause in answer.text, node.requests) == (status, True, [])


@pytest.mark.parametrize("path", ["/config", "/api/v1/config"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_numbers_for_parameters_reach_postgresql_as_typed(node, trusted, path, encoding):
    typed = {"a.v": "1.10", "a.e": "1e3", "a.long": "0.12345678901234567890", "a.i": "10", "a.f": "1.5"}
    parameters = ", ".join(f'"{name}": {text}' for name, text in typed.items())
    body = f'{{"clock_drift": 0.010, "postgresql": {{"parameters": {{{parameters}}}}}}}'
    assert trusted.patch(path, content=body.encode(encoding), headers=ANY).status_code == 200
    patch = node.requests[0].wish.patch
    assert {name: str(value) for name, value in patch["postgresql"]["parameters"].items()} == typed
    assert patch["clock_drift"] == 0.01


def test_large_tags_do_not_enlarge_a_health_check(node, http):
    plain = len(http.get("/primary").content)
    tags = {"noloadbalance": True, **dict.fromkeys("abc", "x" * 60_000), **{f"tag{n}": "ü" * 20 for n in range(500)}}
    tagged = member("pg1", tags=tags)
    node.value = seen(published(state=state(members={**state().members, "pg1": tagged})), me=tagged)
    answer = http.get("/primary")
    assert len(answer.content) < plain + HEALTH_TAGS_BYTES + 20
    assert answer.json()["tags"]["noloadbalance"] is True
    assert http.get("/patroni").json()["tags"] == tags
    assert http.get("/health", params={"tag_tag499": "ü" * 20}).status_code == 200


def test_a_label_or_a_help_text_adds_no_sample():
    for text in texts():
        page = Page(scope=text)
        page.rows("orders", "gauge", text, [{"value": 1, "name": text, text: "x"}])
        [family] = text_string_to_metric_families(page.text())
        [sample] = family.samples
        assert (len(sample.labels), sample.value, page.text().count("\n")) == (3, 1, 3), text
        assert controls_in(page.text()) == {"\n"}, text
        assert controls_in(text) - {"\n"} or sample.labels["name"] == text


def test_a_response_repeats_no_control_character(node, trusted):
    for text in texts(30):
        node.answer = OperatorAnswer("refused", code="member.unknown", message=text)
        answer = trusted.post("/failover", content=json.dumps({"candidate": text}))
        assert (answer.status_code, controls_in(answer.text), "<" in answer.text) == (412, set(), False), text


def test_an_operation_id_cannot_add_a_header(node, trusted):
    for text in texts(30):
        key = "".join(character for character in text if character not in "\0\n\v\f\r")  # the client refuses these
        answer = trusted.post("/api/v1/switchovers", headers={"idempotency-key": f"{key} x".encode()})
        assert (answer.status_code in {400, 422}, "location" in answer.headers) == (True, False), text
    assert node.requests == []
