"""A job may be started by the node process of another release."""

import json
from pathlib import Path

import pytest

from appliance.postgres.jobs.specs import Discard, decode, encode

SPEC = Discard(Path("/data"))


def with_fields(**more):
    document = json.loads(encode(SPEC))
    return json.dumps({**document, "spec": document["spec"] | more})


def test_the_fields_that_only_the_last_release_sends_are_left_out():
    assert decode(with_fields(asks_again=True, may_start_server=True)) == SPEC


def test_a_job_with_another_unknown_field_does_not_run():
    with pytest.raises(TypeError, match="keeps_copy"):
        decode(with_fields(keeps_copy=True))
