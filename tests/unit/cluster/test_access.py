"""R32 and R33 in the cluster state."""

import pytest

from appliance.cluster.access.commands import BindKey, RolesChecked
from appliance.cluster.access.keys import REVOKED_KEPT, KeyStatus, key_status
from appliance.cluster.access.values import MemberKey
from appliance.cluster.api_tokens import digest, former_owner, owner, told
from appliance.cluster.commands import AddApiToken, DropApiToken, Recovered, RemoveMember
from appliance.cluster.records import Order
from appliance.frozen import replace
from tests.unit.cluster import backups
from tests.unit.cluster.backups import after, refusal
from tests.unit.cluster.building import API_TOKEN, state

BOUND = after(state(format=5), BindKey("pg2", MemberKey("k1", "host"), ""))


def bind(key, identity="", *, token=False):
    return BindKey("pg2", MemberKey(key, identity), "", replaces_host=token)


def test_a_host_may_change_its_key_or_its_identity_but_not_both():
    assert key_status(after(BOUND, bind("k2", "host")), "pg2", "k1") is KeyStatus.REVOKED
    assert after(BOUND, bind("k1", "new journal")).access.keys["pg2"].identity == "new journal"
    assert refusal(BOUND, bind("k2", "stranger")).startswith("key.other")


def test_a_host_may_return_to_its_own_earlier_key():
    back = after(BOUND, bind("k2", "host"), bind("k1", "host"))
    assert [key_status(back, "pg2", key) for key in ("k1", "k2")] == [KeyStatus.BOUND, KeyStatus.REVOKED]


@pytest.mark.parametrize("token", [False, True])
def test_a_replaced_host_cannot_take_its_name_back(token):
    replaced = after(BOUND, bind("k2", token=True))
    assert refusal(replaced, bind("k1", "host", token=token)).startswith("key.revoked")
    assert refusal(replaced, bind("k3", "host")).startswith("key.other")
    assert refusal(replaced, bind("k3")).startswith("key.other")


def test_a_repeated_join_keeps_the_identity():
    assert after(BOUND, bind("k1", token=True)) == BOUND


def test_a_removal_revokes_the_key_for_good():
    removed = after(BOUND, RemoveMember("pg2", Order(at="2027-01-01T00:00:00Z")))
    assert [key_status(removed, "pg2", key) for key in ("k1", "k2")] == [KeyStatus.REVOKED, KeyStatus.OTHER]
    assert key_status(removed, "pg9", "k1") is KeyStatus.REVOKED
    rotations = (BindKey("pg3", MemberKey(f"r{n}", "other"), "") for n in range(2 * REVOKED_KEPT))
    later = after(removed, *rotations, Recovered(1, {}))
    assert (key_status(later, "pg2", "k1"), len(later.access.revoked_keys)) == (KeyStatus.REVOKED, REVOKED_KEPT + 1)


def test_a_quorum_recovery_forgets_the_bindings():
    assert key_status(after(BOUND, Recovered(1, {})), "pg2", "k2") is KeyStatus.UNBOUND


@pytest.mark.parametrize("command", [RemoveMember("pg2"), bind("k2", token=True)])
def test_the_key_of_a_host_that_a_quorum_recovery_has_left_behind_is_still_revoked(command):
    (revoked,) = after(BOUND, Recovered(1, {"pg1": "inc-pg1", "pg3": "inc-pg3"}), command).access.revoked_keys
    assert (revoked.binding.key, revoked.host_left) == ("k1", True)


@pytest.mark.parametrize(("number", "is_named"), [(4, False), (5, True)])
def test_a_revoked_token_is_only_named(number, is_named):
    token = replace(API_TOKEN, digest=digest("secret"), expires_unix_s=None)
    revoked = after(state(format=number), AddApiToken(token, 0.0), DropApiToken(token.id))
    assert owner(revoked, told(token, "secret"), 0.0) is None
    assert (former_owner(revoked, told(token, "secret")) == token) is is_named
    assert former_owner(revoked, told(token, "guess")) is None


@pytest.mark.gate("R33")
def test_a_restore_waits_for_the_check_of_its_own_roles():
    staged = backups.stopped()
    assert after(replace(staged, format=4), backups.Restored("r1", "")).access.unchecked_epoch == 0
    restored = after(staged, backups.Restored("r1", ""))
    epoch = restored.access.unchecked_epoch
    assert epoch == restored.epoch
    assert refusal(restored, RolesChecked(epoch - 1, "", "")).startswith("epoch.moved")
    checked = after(restored, RolesChecked(epoch, "bob cannot log in", ""))
    assert (checked.access.unchecked_epoch, checked.events[-1].text) == (0, "bob cannot log in")
