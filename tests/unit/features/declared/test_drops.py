"""A pending drop lasts only while the cluster has the data and the entry that it was declared for."""

from concurrent.futures import Future
from dataclasses import replace
from types import SimpleNamespace

import pytest

from appliance.cluster.backup.commands import Restored
from appliance.cluster.commands import Recovered, SetConfig
from appliance.cluster.declared.commands import EndDrops
from appliance.cluster.declared.policy import newly_absent
from appliance.cluster.declared.values import Drop
from appliance.cluster.records import Config, Order, Right
from appliance.features.declared.examine import examine
from appliance.ha.admission.config import config_checks, configure_command
from appliance.ha.model.declared import FoundObject, FoundObjects
from appliance.ha.model.requests import Configure
from appliance.node.runtime.cluster_access import ClusterAccess
from appliance.node.runtime.rpc import encode
from tests.unit.cluster import backups, standbys, upgrades
from tests.unit.cluster.backups import after, refusal
from tests.unit.cluster.building import AT, appoint, contested, state, sync, vacant, vote

PATH = ("databases", "shop")
ABSENT = {"databases": {"shop": {"absent": True}}}
START = state()
DROP = Drop(PATH, "16400", START.config.version + 1)
FOUND = FoundObjects((FoundObject(PATH, DROP.identity, " with 7 MB"),))


def pending(present=START):
    config = replace(present.config, document={**present.config.document, **ABSENT})
    return replace(present, config=config, drops=(DROP,))


def configured(present, document):
    return after(present, SetConfig(present.config.version, document))


def asked(present, answer=FOUND, reason=""):
    """Return the command for a request that declares the database absent, and its checks."""
    reply = Future()
    reply.set_result(encode(answer))
    context = SimpleNamespace(state=present, order=Order("anna", reason, AT))
    request, checks = examine(
        Configure(ABSENT, drops=(DROP,)), context, ClusterAccess(SimpleNamespace(request=lambda *_: reply))
    )
    return configure_command(request, context), checks


def test_a_request_records_the_object_that_the_primary_has_found():
    command, (check,) = asked(START)
    declared = after(START, command)
    assert (declared.drops, check.detail) == ((DROP,), "DROPS databases.shop with 7 MB")
    assert [event.kind for event in declared.events] == ["config.changed"]
    assert after(declared, EndDrops((replace(DROP, version=0),))).drops == (DROP,)
    assert after(declared, EndDrops((DROP,))).drops == ()
    assert refusal(START, replace(command, epoch=1)) == "epoch.moved"
    assert refusal(declared, command) == "config.version"


@pytest.mark.parametrize(
    "case",
    [
        (START, FoundObjects()),
        (standbys.following(),),
        (configured(START, ABSENT),),
    ],
)
def test_an_entry_that_is_not_for_a_present_object_drops_nothing(case):
    command, checks = asked(*case)
    assert after(case[0], command).drops == ()
    assert all(check.ok and "drops nothing" in check.detail for check in checks)


@pytest.mark.parametrize("case", [(vacant(),), (START, FoundObjects(problem="down"))])
def test_a_drop_is_refused_while_its_object_is_unknown(case):
    assert [(check.code, check.ok) for check in asked(*case)[1]] == [("declared.unverified", False)]


def test_a_withdrawn_drop_does_not_return_with_its_entry():
    assert configured(pending(), {**ABSENT, "ttl": "9s"}).drops == (DROP,)
    assert configured(configured(pending(), {}), ABSENT).drops == ()


def test_withdrawing_the_drop_of_a_database_does_not_renew_the_entries_below_it():
    shop = {"extensions": {"pg_cron": {"absent": True}}}
    assert not newly_absent({"databases": {"shop": {**shop, "absent": True}}}, {"databases": {"shop": shop}})


def test_a_synchronous_failover_keeps_a_drop_and_an_asynchronous_one_cancels_it():
    elect = appoint("pg2", vote("pg2"), vote("pg3"))
    synchronous = pending(contested(sync(1, "pg2", "pg3")))
    assert after(synchronous, replace(elect, wanted=sync(1, "pg3").wanted)).drops == (DROP,)
    assert after(pending(vacant()), elect).drops == ()


def test_other_data_cancel_a_drop():
    assert after(pending(backups.stopped()), Restored("r1", AT)).drops == ()
    assert after(pending(), Recovered(1, {"pg1": "inc-pg1"})).drops == ()
    assert configured(pending(standbys.writable()), {**ABSENT, "standby_cluster": standbys.SECTION}).drops == ()


def test_an_upgrade_rollback_cancels_a_drop():
    rolled_back = after(pending(upgrades.phases()[-2]), upgrades.COMMANDS[-1])
    assert (rolled_back.drops, rolled_back.config.document["databases"]) == ((), ABSENT["databases"])


def test_the_dry_run_of_a_replacement_names_what_it_gives_up():
    present = state(config=Config(1, {"slots": {"far": {}}, "backup": {"enabled": True, "keep": "90d"}}))

    def losses(document):
        checks = config_checks(present, document, None, Right.ADMIN)
        return [" ".join(check.detail.split()[:2]) for check in checks if check.code == "config.gives_up"]

    assert losses({}) == ["DROPS slots.far", "STOPS backups"]
    assert losses({"slots": {"far": {}}, "backup": {"enabled": True}}) == ["SHORTENS backup.keep"]
    assert losses(present.config.document) == []
    present = state(config=Config(1, {"commit_wait": "auto"}))
    assert [losses(each) for each in ({}, {"commit_wait": "off"}, {"commit_wait": "required"})] == [
        [],
        ["STOPS commit_wait"],
        [],
    ]
