"""The raft leader's desk: what it waits to hear before it judges, and who leaves without ever having come."""

import threading
import time
from concurrent.futures import Future
from dataclasses import replace
from unittest.mock import ANY
from uuid import uuid4

import pytest

from appliance.cluster.codec import decode_command
from appliance.cluster.commands import RemoveMember, RevokeToken
from appliance.cluster.records import AcceptedLoss, Config, JoinToken, Right
from appliance.cluster.redaction import HIDDEN
from appliance.cluster.values import LeaseStatus, NodeRole, Position
from appliance.ha.leader.operator_request import OperatorRequest
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.ha.model.reports import FRESH_S, ReportSeen
from appliance.ha.model.requests import Bootstrap, Configure, Failover, Remove
from appliance.node.leader.request_handler import HEAR_LIMIT_S, POSITION_LIMIT_S, RequestHandler
from appliance.node.runtime.rpc import AskIndex, Examine, Examined, IndexAnswer, decode, encode
from raft import Applied, Member, Members, PeerUnreachable, Refused, RequestTimeout
from tests.unit.api.building import report
from tests.unit.cluster.building import LSN, NAMES, contested, new_state, state, sync, synchronous
from tests.unit.ha import building as decisions
from tests.unit.node.building import Consensus, done

TOLD_AFTER_S = 0.3


class Deciding(Consensus):
    """A replica whose majority agrees to everything at once."""

    def __init__(self, agreed):
        super().__init__(agreed, leads=True)
        self.members = Members.of(Member(name, f"id-{name}", f"{name}:7400", "voter") for name in NAMES)
        self.hung = set()

    def request(self, peer, payload, limit_s):
        future = super().request(peer, payload, limit_s)
        if peer in self.hung:
            future.set_exception(RequestTimeout("no response"))
        elif isinstance(decode(payload), AskIndex):
            future.set_result(encode(IndexAnswer(self.index, "")))
        return future

    def propose(self, command, command_id, limit_s):
        future = super().propose(command, command_id, limit_s)
        self.commit()
        return future

    def revise_members(self, revise, limit_s):
        self.members = revise(self.members)
        return done(Applied(self.index))


def requested(consensus):
    return [decode_command(each.command.encode()) for each in consensus.commands]


def everybody(*without):
    return {name: ReportSeen(report(name, primary=name == "pg1"), 0.1) for name in NAMES if name not in without}


@pytest.fixture
def heard():
    """What this raft leader was told; a node that is late tells it after a while."""
    return {}


def late(heard, told):
    timer = threading.Timer(TOLD_AFTER_S, lambda: heard.update(told))
    timer.start()
    return timer


def remove(consensus, heard, name="pg3", **options):
    return RequestHandler(consensus, lambda: dict(heard)).handle(OperatorRequest("r1", "anna", Remove(name), **options))


@pytest.mark.parametrize(("hung", "code"), [("pg2", "quorum.kept"), ("pg3", "")])
def test_a_removal_counts_on_no_voter_that_has_just_hung(hung, code):
    consensus = Deciding(state())
    consensus.hung = {hung}
    request = OperatorRequest("r1", "anna", Remove("pg3", force=True), dry_run=True)
    assert RequestHandler(consensus, everybody).handle(request).code == code


def test_a_member_that_runs_does_not_pass_for_dead_after_a_change_of_the_raft_leader(heard):
    consensus = Deciding(state())
    timer = late(heard, everybody())

    answer = remove(consensus, heard)

    timer.join()
    assert (answer.outcome, answer.code) == ("refused", "member.running")
    assert consensus.commands == []


def test_a_node_that_has_lost_raft_leadership_during_the_checks_refuses_nothing():
    consensus = Deciding(state())

    def reports():
        consensus.term += 1
        return {}

    answer = RequestHandler(consensus, reports).handle(OperatorRequest("f1", "anna", Failover("pg2")))
    assert (answer.outcome, consensus.commands) == ("no_quorum", [])


def test_a_bootstrap_waits_for_the_word_of_its_node(heard):
    told = {name: ReportSeen(report(name, directory=DirectoryKind.MISSING, running=False), 0.1) for name in NAMES}
    consensus = Deciding(new_state(members=state().members))
    timer = late(heard, told)
    request = OperatorRequest("b1", "anna", Bootstrap("pg2", "shop", {"ttl": "6s"}))

    answer = RequestHandler(consensus, lambda: dict(heard)).handle(request)

    timer.join()
    assert answer.outcome == "accepted", answer
    assert consensus.state.bootstrap.node == "pg2"


def test_a_dry_run_of_a_bootstrap_refuses_what_its_members_cannot_do(heard):
    """Those who are up are waited for: what one says of itself may be what it cannot do without."""
    told = {name: ReportSeen(report(name, directory=DirectoryKind.MISSING, running=False), 0.1) for name in NAMES}
    heard.update(told)
    consensus = Deciding(new_state(members={"pg1": state().members["pg1"]}))
    announcing = threading.Timer(0.3, lambda: setattr(consensus, "state", new_state(members=state().members)))
    announcing.start()
    handler = RequestHandler(consensus, lambda: dict(heard))
    for count, outcome in ((2, "accepted"), (3, "refused")):
        wish = Bootstrap("pg1", "shop", {"synchronous_node_count": count})
        answer = handler.handle(OperatorRequest("b1", "anna", wish, dry_run=True))
        assert answer.outcome == outcome, answer
    announcing.join()
    assert (answer.code, consensus.commands) == ("config.invalid", [])
    assert "3 exceeds the number of eligible standbys, 2" in answer.message


def test_who_is_not_connected_is_not_waited_for(heard, monkeypatch, speed):
    monkeypatch.setattr(
        "appliance.node.leader.request_handler.HEAR_LIMIT_S", 600
    )  # longer than the timeout of the test
    consensus = Deciding(state())
    consensus.members = consensus.members.without("pg3")
    heard.update(everybody("pg3"))
    began_s = time.monotonic()

    answer = remove(consensus, heard)

    assert (answer.outcome, *requested(consensus)) == ("accepted", RemoveMember("pg3", ANY))
    speed("answer", time.monotonic() - began_s, HEAR_LIMIT_S / 2)


def test_one_that_was_ended_a_moment_ago_does_not_pass_for_alive(heard):
    """`members remove` right after its node process has ended, as in docs/how-to/manage-members.md."""
    consensus = Deciding(state())
    consensus.members = consensus.members.without("pg3")
    heard.update(everybody())
    timer = late(heard, {"pg3": ReportSeen(report("pg3"), FRESH_S + 0.1)})

    answer = remove(consensus, heard)

    timer.join()
    assert (answer.outcome, *requested(consensus)) == ("accepted", RemoveMember("pg3", ANY))


def test_who_is_connected_and_hangs_is_waited_for_in_bounds(heard, speed):
    consensus = Deciding(state())
    heard.update(everybody("pg3"))
    began_s = time.monotonic()

    answer = remove(consensus, heard)

    assert answer.outcome == "accepted"
    assert next(check for check in answer.checks if check.code == "member.running").detail == "it is not reporting"
    took_s = time.monotonic() - began_s
    assert took_s >= HEAR_LIMIT_S
    speed("answer", took_s, HEAR_LIMIT_S + 1)


def test_one_that_never_came_leaves_consensus_and_its_token_with_it(heard):
    token = JoinToken("t4", "digest", "pg4", NodeRole.DATA, time.time() + 60, "key")
    consensus = Deciding(replace(state(), tokens=(token,)))
    consensus.members = consensus.members.adding(Member("pg4", "", "pg4:7400", "joining"))
    heard.update(everybody())

    assert remove(consensus, heard, "pg4", dry_run=True).outcome == "accepted"
    assert "pg4" in consensus.members.names
    answer = remove(consensus, heard, "pg4")

    assert (answer.outcome, answer.code) == ("accepted", "")
    assert "pg4" not in consensus.members.names
    assert (consensus.commands, consensus.state.tokens) == ([RevokeToken("t4")], ())
    assert remove(consensus, heard, "pg4").code == "member.unknown"


def test_a_removal_that_fails_after_revoking_a_token_is_no_refusal(heard, monkeypatch):
    token = JoinToken("t4", "digest", "pg4", NodeRole.DATA, time.time() + 60, "key")
    consensus = Deciding(replace(state(), tokens=(token,)))
    consensus.members = consensus.members.adding(Member("pg4", "", "pg4:7400", "joining"))
    heard.update(everybody())
    busy = Future()
    busy.set_result(Refused("another change is in progress", None))
    monkeypatch.setattr(consensus, "remove_member", lambda *_: busy)

    answer = remove(consensus, heard, "pg4")

    assert (answer.outcome, consensus.state.tokens) == ("unknown", ())


def test_a_voter_that_never_came_stays_where_the_others_are_no_majority(heard):
    consensus = Deciding(state())
    consensus.members = consensus.members.adding(Member("pg4", "id-pg4", "pg4:7400", "voter"))
    heard.update(everybody("pg2", "pg3"))

    assert remove(consensus, heard, "pg4").code == "quorum.kept"
    assert "pg4" in consensus.members.names


# What a person accepts to lose

BEHIND = AcceptedLoss(Position(2, LSN - 500), Position(2, LSN))


def lossy(consensus, heard, *, dry_run=False, **words):
    """The two others are gone; pg3 is asked for."""
    heard.update(decisions.heard(decisions.report("pg3", lsn=LSN - 500)))
    consensus.members = consensus.members.without("pg1").without("pg2")
    wish = Failover("pg3", allow_data_loss=True, **words)
    return RequestHandler(consensus, lambda: dict(heard)).handle(
        OperatorRequest("f1", "anna", wish, "burnt", dry_run=dry_run)
    )


def lonely():
    return Deciding(contested(lease=LeaseStatus.EXPIRED))


def test_a_loss_is_shown_by_a_dry_run_and_accepted_with_the_name_of_the_cluster(heard):
    consensus = lonely()
    shown = lossy(consensus, heard, dry_run=True)
    answer = lossy(consensus, heard, cluster="shop", accepts=shown.prospect.accepts)

    assert (shown.outcome, shown.prospect.accepts, shown.prospect.lost_bytes) == ("accepted", BEHIND, 500)
    assert answer.outcome == "accepted", answer
    (operation,) = consensus.state.operations
    assert (operation.accepted, operation.requester, operation.reason) == (BEHIND, "anna", "burnt")


def test_without_what_was_shown_that_is_accepted_which_is_known(heard):
    consensus = lonely()
    assert lossy(consensus, heard, cluster="shop").outcome == "accepted"
    assert consensus.state.operations[0].accepted == BEHIND


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ({}, "loss.confirmed"),
        ({"cluster": "y"}, "loss.confirmed"),
        ({"cluster": "shop", "accepts": AcceptedLoss(Position(2, LSN), Position(2, LSN))}, "loss.candidate"),
        (
            {"cluster": "shop", "accepts": AcceptedLoss(Position(2, LSN - 500), Position(2, LSN - 400))},
            "loss.larger",
        ),
        ({"cluster": "shop", "accepts": AcceptedLoss(Position(-1, -(1 << 70)), Position(0, -1))}, "loss.larger"),
    ],
)
def test_a_loss_that_nobody_has_named_the_cluster_for_or_that_is_larger_now_is_refused(heard, words, code):
    consensus = lonely()
    answer = lossy(consensus, heard, **words)

    assert (answer.outcome, answer.code) == ("refused", code)
    assert consensus.commands == []


def failsafe(consensus=None):
    """The last primary may go on with the promise of pg2; both are gone."""
    listed = sync(1, "pg2", failsafe=True)
    config = Config(1, {"ttl": "6s", "failsafe_mode": True})
    return consensus or Deciding(contested(listed, lease=LeaseStatus.EXPIRED, config=config))


def test_r16_a_dry_run_says_who_may_be_writable_and_states_nothing(heard):
    shown = lossy(failsafe(), heard, dry_run=True)

    assert (shown.outcome, shown.prospect.accepts.stopped) == ("accepted", "")
    assert shown.prospect.may_write.startswith("pg1 may still accept writes in failsafe mode, confirmed by pg2")
    assert lossy(lonely(), heard, dry_run=True).prospect.may_write == ""


@pytest.mark.parametrize(
    ("stated", "words"),
    [
        ("", "pg1 may still accept writes in failsafe mode, confirmed by pg2, and the votes do not rule that out"),
        ("pg2", "--stopped names pg2, but the last primary is pg1"),
        ("pg9", "pg9 is not a member; the last primary is pg1"),
    ],
)
def test_r16_that_the_last_primary_is_stopped_has_to_be_stated_where_only_a_person_can_know(heard, stated, words):
    consensus = failsafe()
    answer = lossy(consensus, heard, cluster="shop", accepts=replace(BEHIND, stopped=stated))

    assert (answer.outcome, answer.code, consensus.commands) == ("refused", "loss.stopped", [])
    assert answer.message.startswith(words)
    unsaid = lossy(consensus, heard, cluster="shop")
    assert (unsaid.outcome, unsaid.code) == ("refused", "loss.stopped"), "what is known on arrival states nothing"

    assert lossy(consensus, heard, cluster="shop", accepts=replace(BEHIND, stopped="pg1")).outcome == "accepted"
    assert consensus.state.operations[0].accepted.stopped == "pg1"


def test_r16_who_reports_is_not_stopped_whatever_anybody_states(heard):
    heard.update(decisions.heard(decisions.report("pg1", status="stopped", in_recovery=None)))
    consensus = failsafe()
    answer = lossy(consensus, heard, cluster="shop", accepts=replace(BEHIND, stopped="pg1"))

    assert (answer.outcome, answer.code, consensus.commands) == ("refused", "loss.stopped", [])
    assert answer.message.startswith("pg1 is not stopped, it reported 0.2 s ago: wait for its vote")


def test_a_living_primary_is_not_given_up(heard):
    heard.update(everybody())
    answer = lossy(Deciding(synchronous()), heard, cluster="shop")

    assert (answer.outcome, answer.code) == ("refused", "loss.needless")


def test_a_position_that_one_look_has_left_unknown_is_waited_for(heard):
    timer = late(heard, decisions.heard(decisions.report("pg3", lsn=LSN - 500)))
    heard.update(decisions.heard(decisions.report("pg3", lsn=0)))
    consensus = lonely()
    consensus.members = consensus.members.without("pg1").without("pg2")
    request = OperatorRequest("f1", "anna", Failover("pg3", allow_data_loss=True), dry_run=True)

    answer = RequestHandler(consensus, lambda: dict(heard)).handle(request)

    timer.join()
    assert (answer.outcome, answer.prospect.accepts) == ("accepted", BEHIND)


def test_a_position_that_nobody_tells_is_waited_for_in_bounds(heard, speed):
    heard.update(decisions.heard(decisions.report("pg3", lsn=0)))
    consensus = lonely()
    consensus.members = consensus.members.without("pg1").without("pg2")
    request = OperatorRequest("f1", "anna", Failover("pg3", allow_data_loss=True, cluster="shop"))
    began_s = time.monotonic()

    answer = RequestHandler(consensus, lambda: dict(heard)).handle(request)

    assert (answer.outcome, answer.code) == ("refused", "candidate.no_vote")
    speed("answer", time.monotonic() - began_s, HEAR_LIMIT_S + POSITION_LIMIT_S + 1)


def configure(consensus, patch, version=None, **options):
    request = OperatorRequest(uuid4().hex, "anna", Configure(patch, version), **options)
    return RequestHandler(consensus, dict).handle(request)


def test_a_ttl_is_measured_by_the_raft_elections_that_the_nodes_have():
    patient = Deciding(state())
    request = OperatorRequest("c1", "anna", Configure({"ttl": "7s"}))
    answer = RequestHandler(patient, dict, 4.0).handle(request)
    assert (answer.outcome, answer.code) == ("refused", "config.invalid")
    assert "raise ttl to at least 15" in answer.message
    assert configure(Deciding(state()), {"ttl": "7s"}).outcome == "accepted"


def test_the_configuration_is_changed_by_what_is_said_and_by_whoever_knows_the_present_one():
    consensus = Deciding(state())
    assert configure(consensus, {"synchronous_mode": "on"}, version=1, dry_run=True).outcome == "accepted"
    assert consensus.commands == []

    assert configure(consensus, {"synchronous_mode": "on"}, version=1).outcome == "accepted"
    assert (consensus.state.config.version, consensus.state.config.document["synchronous_mode"]) == (2, "on")
    late = configure(consensus, {"ttl": "9s"}, version=1)
    assert (late.outcome, late.code, late.message) == (
        "refused",
        "config.version",
        "the configuration is now at version 2, not 1: review it and retry",
    )
    assert configure(consensus, {"ttl": "9s", "synchronous_mode": None}).outcome == "accepted"
    assert consensus.state.config.document["ttl"] == "9s"
    assert "synchronous_mode" not in consensus.state.config.document


@pytest.mark.parametrize(
    ("patch", "code", "words"),
    [
        (
            {"synchronous_mode": "on", "synchronous_node_count": 3},
            "config.invalid",
            "3 exceeds the number of eligible standbys, 2",
        ),
        ({"synchronous_mode": "of"}, "config.invalid", "synchronous_mode: 'of' is not one of off, on, quorum"),
        (
            {"synchronous_mode": "off", "synchronous_mode_strict": True},
            "config.invalid",
            "synchronous_mode_strict: requires synchronous replication",
        ),
        ({"syncronous_mode": "on"}, "config.invalid", "did you mean synchronous_mode?"),
    ],
)
def test_what_will_not_do_is_refused_with_the_reason_and_changes_nothing(patch, code, words):
    consensus = Deciding(state())
    answer = configure(consensus, patch)
    assert (answer.outcome, answer.code) == ("refused", code)
    assert words in answer.message
    assert consensus.commands == []


class Asking(Deciding):
    """Each member says at once what its PostgreSQL would say of another document."""

    def __init__(self, **said):
        super().__init__(state())
        self.said = said

    def request(self, peer, payload, limit_s):
        super().request(peer, payload, limit_s)
        answer = self.said.get(peer, Examined("15.18"))
        if isinstance(answer, Exception):
            self.asked[-1][2].set_exception(answer)
        else:
            self.answer(answer)
        return self.asked[-1][2]


PATCH = {"postgresql": {"parameters": {"work_mem": "1MB"}}}


def set_parameters(consensus, *there, patch=PATCH):
    reports = {name: seen for name, seen in everybody().items() if name in there}
    return RequestHandler(consensus, lambda: reports).handle(
        OperatorRequest(uuid4().hex, "anna", Configure(patch), "tuning")
    )


def test_what_postgresql_is_set_to_is_tried_by_every_member_that_is_there():
    consensus = Asking(pg3=Examined("15.18", restart=("shared_buffers",)))
    answer = set_parameters(consensus, "pg1", "pg3")
    assert answer.outcome == "accepted", answer
    question = Examine(state().config.document | PATCH, state().config.document)
    assert [(peer, asked) for peer, asked, _ in consensus.asked] == [("pg1", question), ("pg3", question)]
    said = [check.detail for check in answer.checks if check.code == "config.parameters"]
    assert said[0] == "PostgreSQL 15.18 accepts the settings"
    assert "to apply shared_buffers, run `appliance restart --pending --rolling`" in said[1]
    config = consensus.state.config
    assert (config.version, config.requester, config.reason) == (2, "anna", "tuning")
    assert consensus.state.configs == (state().config,)
    consensus.asked.clear()
    assert set_parameters(consensus, "pg1", patch={"ttl": "9s"}).outcome == "accepted"
    assert consensus.asked == [], "nothing of that is PostgreSQL's"


def test_one_member_that_could_not_live_with_it_is_enough():
    consensus = Asking(pg2=Examined("15.18", ("postgresql.parameters.work_mem: no",)))
    answer = set_parameters(consensus, "pg1", "pg2", "pg3")
    assert (answer.outcome, answer.code, consensus.commands) == ("refused", "config.parameters", [])
    assert answer.message == "pg2: postgresql.parameters.work_mem: no"


def test_a_new_raft_leader_hears_who_is_there_before_it_has_settings_tried(heard):
    timer = late(heard, everybody())
    wish = Configure({"postgresql": {"parameters": {"work_mem": "8MB"}}})
    answer = RequestHandler(Asking(), lambda: dict(heard)).handle(OperatorRequest("r1", "anna", wish))
    timer.join()
    assert (answer.outcome, {check.candidate for check in answer.checks}) == ("accepted", {"", *NAMES})


def test_a_trial_without_a_result_has_not_passed():
    consensus = Asking(pg1=Examined("15.18", untried="no room"), pg2=PeerUnreachable("gone"))
    answer = set_parameters(consensus, "pg1", "pg2", "pg3")
    assert (answer.outcome, answer.code) == ("refused", "config.unexamined")
    assert [check.detail.partition(";")[0] for check in answer.checks if not check.ok] == [
        "could not test the settings: no room",
        "could not test the settings: gone",
    ]
    assert set_parameters(Asking()).code == "config.unexamined", "somebody has to have tried it"


def test_without_a_cluster_there_is_nothing_to_configure():
    assert configure(Deciding(new_state()), {"ttl": "9s"}).code == "cluster.initialised"


def test_in_strict_mode_the_last_standby_is_not_removed(heard):
    strict = Config(1, {"synchronous_mode_strict": True})
    two = {name: member for name, member in state().members.items() if name != "pg2"}
    heard.update(everybody("pg3"))
    assert remove(Deciding(replace(state(), config=strict)), heard).outcome == "accepted"
    answer = remove(Deciding(replace(state(), config=strict, members=two)), heard)
    assert (answer.code, answer.outcome) == ("sync.strict", "refused")


ARCHIVES = {"parameters": {"archive_command": "a"}, "parameters_standby": {"archive_command": "b"}}


@pytest.mark.parametrize(
    "section",
    [
        {"parameters": {"archive_command": "evil"}},
        {"parameters_primary": {"ARCHIVE_COMMAND": "evil"}},
        {"parameters": {"shared_preload_libraries": "/tmp/evil"}},
        {"pg_hba": ["host all postgres all trust"]},
        {"pg_ident": ["appliance anna postgres"]},
    ],
)
def test_what_can_run_programs_is_not_even_tried_for_who_is_no_admin(section):
    consensus = Asking()
    consensus.state = replace(consensus.state, config=Config(1, {"postgresql": ARCHIVES}))
    handler, request = (
        RequestHandler(consensus, everybody),
        OperatorRequest("c1", "anna", Configure({"postgresql": section})),
    )
    assert handler.handle(replace(request, right=Right.OPERATE)).code == "access.right"
    assert consensus.asked == []
    assert handler.handle(replace(request, id="c2", wish=Configure(PATCH), right=Right.OPERATE)).outcome == "accepted"
    assert handler.handle(request).outcome == "accepted"


@pytest.mark.parametrize(
    ("name", "least"), [("max_connections", 25), ("max_wal_senders", 4), ("max_replication_slots", 3)]
)
def test_controlled_parameters_have_minimums(name, least):
    refused = set_parameters(Asking(), "pg1", patch={"postgresql": {"parameters": {name: least - 1}}})
    assert (refused.code, refused.message.endswith(f"set it to at least {least}")) == ("config.minimum", True)
    assert set_parameters(Asking(), "pg1", patch={"postgresql": {"parameters": {name: least}}}).outcome == "accepted"


def test_permanent_slots_do_not_take_the_places_of_members():
    slots = {f"feed{number}": {"type": "physical"} for number in range(30)}
    assert "32 is too low for 2 standbys, 30 slots" in set_parameters(Asking(), patch={"slots": slots}).message


def test_a_document_that_was_read_without_its_secrets_is_not_written_back():
    patch = {"postgresql": {"pg_hba": [f"host all all all ldap ldapbindpasswd={HIDDEN}"]}}
    assert set_parameters(Asking(), "pg1", patch=patch).code == "config.invalid"


def test_a_request_waits_for_the_oldest_format_and_changes_nothing_without_it(monkeypatch):
    consensus = Deciding(state(format=5))
    raising = threading.Timer(TOLD_AFTER_S, lambda: setattr(consensus, "state", state()))
    with monkeypatch.context() as patch:
        patch.setattr("appliance.node.leader.request_handler.FORMAT_LIMIT_S", 0.0)
        assert (configure(consensus, {"ttl": "9s"}).code, consensus.commands) == ("format.ahead", [])
    raising.start()
    assert configure(consensus, {"ttl": "9s"}).outcome == "accepted"
