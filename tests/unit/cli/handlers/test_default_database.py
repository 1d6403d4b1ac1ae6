import pytest

from appliance.cli.handlers.declared import database_of
from appliance.cluster.config import read_policy

ROLES = {"shop": {}, "readers": {}, "report": {"member_of": {"readers": {}}}, "former": {}, "other": {}}
DATABASES = {
    "shop": {"owner": "shop", "connect": {"readers": {}, "former": {"absent": True}}},
    "logs": {"connect": {"shop": {}}},
}


@pytest.mark.parametrize(
    ("user", "database"), [("shop", "shop"), ("readers", "shop"), ("report", "shop"), ("former", ""), ("other", "")]
)
def test_a_role_defaults_to_its_own_database_or_else_to_one_that_admits_it(user, database):
    assert database_of(read_policy({"roles": ROLES, "databases": DATABASES}), user) == database
