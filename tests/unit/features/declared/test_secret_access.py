"""A declared membership that can read credentials gets a warning, and is not refused."""

from dataclasses import replace

import pytest

from appliance.cli.handlers.declared import new_warnings
from appliance.cluster.config import read_policy
from appliance.status.current import CurrentStatus
from appliance.status.doctor import checkup
from tests.unit.api.building import TAKEN_S, published


@pytest.mark.parametrize(
    ("role", "warns"),
    [
        ({"member_of": ["pg_read_all_data"]}, True),
        ({"default_role": "pg_read_all_data"}, True),
        ({"member_of": ["pg_read_server_files"]}, True),
        ({"member_of": {"pg_read_all_data": {"absent": True}}}, False),
        ({"member_of": ["pg_read_all_data"], "absent": True}, False),
        ({"member_of": ["pg_monitor"]}, False),
    ],
)
def test_a_change_and_doctor_warn(role, warns):
    document = {"roles": {"report": role}}
    assert len(new_warnings({}, document)) == warns
    assert new_warnings(document, document) == []
    policy = read_policy(document)
    found = checkup(CurrentStatus.at(replace(published(), policy=policy), TAKEN_S))
    assert [check.advice for check in found if check.code == "declared.secret_access"] == [True] * warns
