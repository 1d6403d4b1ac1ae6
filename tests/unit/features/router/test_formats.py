"""The router's released formats stay readable."""

import json
from pathlib import Path

import pytest

from appliance.cluster.json_values import from_json, to_json
from appliance.features.router import messages, token
from appliance.features.router.process import store

RECORDED = json.loads((Path(__file__).parent / "fixtures/format_1.json").read_text())


def expect_whole(found, recorded):
    if isinstance(recorded, dict):
        for key, value in recorded.items():
            expect_whole(found[key], value)
    else:
        assert found == recorded


def test_the_stored_file_opens_with_its_token(tmp_path):
    (tmp_path / "router.json").write_text(json.dumps(RECORDED["router.json"]))
    expect_whole(to_json(store.load(tmp_path, token.decode(RECORDED["token"]))), RECORDED["router.json"])


def test_a_later_format_is_not_replaced_as_damaged(tmp_path):
    (tmp_path / "router.json").write_text('{"format": 2}')
    with pytest.raises(store.RouterError, match="from a later release"):
        store.load(tmp_path, token.decode(RECORDED["token"]))


def test_a_running_router_can_pass_its_options_to_this_version():
    expect_whole(to_json(from_json(store.Options, RECORDED["options"])), RECORDED["options"])


@pytest.mark.parametrize(("kind", "fields"), RECORDED["messages"])
def test_a_message_is_read_and_written_with_all_its_fields(kind, fields):
    (message,) = messages.Reader(4096).feed(json.dumps([kind, fields]).encode() + b"\n")
    expect_whole(dict([json.loads(messages.encode(message))]), {kind: fields})
