"""R33: a record that is damaged, foreign, outdated, late or absent takes no access away."""

import json
import zlib
from types import SimpleNamespace

import pytest

from appliance.cluster.json_values import to_json
from appliance.cluster.records import Change
from appliance.cluster.values import Position
from appliance.features.withdrawals import catalog, examine, rules, stored
from appliance.features.withdrawals.rules import Origin, Record, Roles
from appliance.frozen import replace
from appliance.node.runtime.cluster_access import Unanswered
from tests.unit.api.building import LSN
from tests.unit.features.services.scenarios import Withdrawals
from tests.unit.features.withdrawals.test_rules import RESTORED

ROLES = Roles(frozenset({("postgres", "EXISTS"), ("bob", "EXISTS")}))


class Restored(Withdrawals):
    """The primary of restored data. The other members answer with `copy`."""

    def set_up(self):
        super().set_up()
        self.end = Position(self.state.appointment.timeline, LSN)
        entry = replace(RESTORED.history[-1], epoch=self.state.epoch, change=Change.RESTORE, start=self.end)
        self.change(history=(entry,))
        later = replace(self.end, lsn=LSN + 8)
        self.record = Record(self.snapshot.raft.cluster_id, 0, self.state.epoch - 1, 0, later, ROLES)
        self.copy = b""
        self.answers[rules.AskRolesRecord] = lambda *_: self.copy

    def check(self, text=None):
        """Return whether access was withdrawn, and the summary."""
        if text is not None:
            self.copy = zlib.compress(text.encode())
        self.finish()
        return "withdraw" in self.actions, self.state.access.roles_summary


@pytest.fixture
def node(monkeypatch, tmp_path):
    return Restored(monkeypatch, tmp_path)


def test_a_sound_record_is_applied(node):
    assert node.check(stored.encode(node.record)) == (True, "")


def test_a_record_of_the_previous_release_is_applied(node):
    document = to_json(node.record)
    del document["journal"], document["roles"]["origins"], document["roles"]["limits"]
    assert node.check(json.dumps(document)) == (True, "")


def stored_origins(directory):
    return stored.decode((directory / "roles.json").read_bytes()).roles.origins


def test_an_upgraded_primary_gets_oids_although_no_role_changes(node, tmp_path):
    (tmp_path / "roles.json").write_text(json.dumps(to_json(node.record)))
    with_oids = replace(ROLES, origins={"bob": Origin(7)})
    node.script(catalog, "read_roles", (with_oids, {}))
    node.change(access=replace(node.state.access, unchecked_epoch=0))
    policy = node.snapshot.policy
    node.snapshot = replace(node.snapshot, policy=replace(policy, backup=SimpleNamespace(enabled=True)))
    node.restart()
    node.work(1)
    assert stored_origins(tmp_path)["bob"].oid == 7


def with_facts(record, *facts):
    return json.dumps(to_json(replace(record, roles=Roles(frozenset(facts)))))


UNUSABLE = {
    "a changed name": lambda record: stored.encode(record).replace("bob", "bod"),
    "truncated": lambda record: stored.encode(record)[:-20],
    "nested": lambda _: "[" * 100_000,
    "no roles": with_facts,
    "a malformed entry": lambda record: with_facts(record, ("postgres", "EXISTS"), ("bob",)),
    "another cluster's": lambda record: stored.encode(replace(record, cluster_id="other")),
    "of a future epoch": lambda record: stored.encode(replace(record, epoch=999)),
}


@pytest.mark.parametrize("place", ["file", "member"])
@pytest.mark.parametrize("fault", UNUSABLE)
def test_an_unusable_record_is_not_applied_and_the_result_says_so(node, tmp_path, fault, place):
    text = UNUSABLE[fault](node.record)
    if place == "file":
        (tmp_path / "roles.json").write_text(text)
    withdrawn, summary = node.check(text if place == "member" else None)
    assert not withdrawn
    assert "no member has recorded" in summary


def test_a_damaged_file_is_replaced_by_another_members_copy(node, tmp_path):
    (tmp_path / "roles.json").write_text(UNUSABLE["a changed name"](node.record))
    assert node.check(stored.encode(node.record)) == (True, "")


def test_a_record_of_an_earlier_timeline_than_the_data_is_not_applied(node):
    outdated = replace(node.record, position=Position(node.end.timeline - 1, 2 * LSN))
    withdrawn, summary = node.check(stored.encode(outdated))
    assert not withdrawn
    assert "older than the restored data" in summary


@pytest.mark.parametrize("answer", [b"", Unanswered("no response within 2 s")], ids=["absent", "slow"])
def test_clients_do_not_wait_for_a_record_that_no_member_delivers(node, answer):
    node.copy = answer
    withdrawn, summary = node.check()
    assert not withdrawn
    assert "no member has recorded" in summary


def test_the_undo_survives_a_kill_after_the_statements(node, tmp_path):
    def killed(_monitor, _record, _on_change, _matching, on_plan):
        on_plan([rules.disabling("bob")])
        raise SystemError

    (tmp_path / "roles.json").write_text(stored.encode(node.record))
    node.patch(catalog, "withdraw", killed)
    node.work(1)
    node.restart()
    node.script(catalog, "withdraw")
    assert '`ALTER ROLE "bob" LOGIN;`' in node.check()[1]


def test_a_restore_is_not_refused_for_lack_of_a_prediction(node):
    node.answers[rules.PredictWithdrawals] = lambda *_: Unanswered("unknown message")
    (check,) = examine.withdrawal_checks(node.state, "pg2", node.end, node)
    assert (check.ok, check.warning) == (True, True)
