"""The settings that exempt an object, and the commands that hints print for them."""

import shlex
from random import Random

import pytest

from appliance.cli.handlers.config import patch_of
from appliance.cluster import config_input
from appliance.cluster.activity.policy import ActivityPolicy
from appliance.cluster.commands import SetConfig
from appliance.cluster.config import ConfigError, read_policy
from appliance.features.activity.rules import exempting
from appliance.features.activity.rules.error_kinds import AFTERMATH
from appliance.features.activity.rules.sample import Client, Failure
from tests.unit.cluster.backups import after, refusal
from tests.unit.cluster.building import state


def policy_after(hint):
    command = hint[hint.index("`appliance config set") + 1 : -1]
    return read_policy(config_input.convert(patch_of(shlex.split(command)[3:])).document).activity


@pytest.mark.parametrize("seed", range(30))
def test_the_command_in_a_hint_adds_any_name_and_keeps_the_others(seed):
    rng = Random(seed)

    def part():
        odd = "".join(rng.choices("aZ .\"',[]{}:#\\$`=é😀\t\n", k=rng.randint(1, 6)))
        return rng.choice([odd, odd, odd, "on", "null", "2027", "shop"])

    first, second = (part(), part(), part() + "1"), (part() + "2", part(), part())
    policy = ActivityPolicy(exempt_databases=(first[2],), exempt_sequences=(first,), exempt_subscriptions=(first[1:],))
    assert policy_after(exempting.database_hint(policy, second[0])).exempt_databases == (first[2], second[0])
    assert policy_after(exempting.role_hint(policy, second[0])).exempt_roles == (second[0],)
    assert policy_after(exempting.sequence_hint(policy, second)).exempt_sequences == (first, second)
    assert policy_after(exempting.subscription_hint(policy, second[:2])).exempt_subscriptions == (first[1:], second[:2])


def test_one_name_needs_no_list_and_a_database_needs_no_quotes():
    section = {"exempt_databases": "Shop.eu", "exempt_sequences": 'shop.public."Order_id_seq"'}
    policy = read_policy({"activity": section}).activity
    assert (policy.exempt_databases, policy.exempt_sequences) == (("Shop.eu",), (("shop", "public", "Order_id_seq"),))


@pytest.mark.parametrize(
    "section",
    [
        {"exempt_databases": "a,b"},
        {"exempt_databases": [""]},
        {"exempt_databases": True},
        {"exempt_databases": ["x" * 64]},
        {"exempt_sequences": ["public.orders_id_seq"]},
        {"exempt_sequences": ['shop.public."open']},
        {"exempt_sequences": ["shop..s"]},
        {"exempt_subscriptions": ["prices"]},
        {"exempt_subscriptions": {"shop": "prices"}},
    ],
)
def test_a_name_in_another_form_is_refused(section):
    with pytest.raises(ConfigError, match=r"activity\.exempt_"):
        read_policy({"activity": section})


def test_exemptions_need_format_6():
    command = SetConfig(state().config.version, {"activity": {"exempt_databases": ["staging"]}})
    assert refusal(state(format=5), command)
    assert after(state(format=6), command).config.document == command.document


def test_the_errors_of_an_exempt_role_are_left_out_also_if_the_log_names_only_the_process():
    clients = [Client(1, "shop", "batch"), Client(2, "shop", "app")]
    failures = [Failure("shop", role, pid, AFTERMATH, 0, 0.0) for role, pid in (("batch", 9), ("", 1), ("", 2))]
    policy = ActivityPolicy(exempt_roles=("batch",))
    assert exempting.without_exempt_roles(policy, failures, clients) == (failures[2:], clients[1:])
