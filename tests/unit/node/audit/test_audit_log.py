"""The audit log keeps every change, and only counts a flood of denials."""

import pytest

from appliance.frozen import replace
from appliance.node.audit import files
from appliance.node.audit.denials import KINDS_LIMIT, WINDOW_S, Denials
from appliance.node.audit.log import AuditLog
from appliance.status.audit import AskAudit, AuditRecord, with_person

CHANGE = AuditRecord("deploy from 10.0.0.5", "POST /api/v1/switchovers", "started", id="a1")
DENIED = AuditRecord("revoked token deploy from 10.0.0.5", "POST /api/v1/restores", "denied", 401, "access.denied")


class Journal(list):
    def audit(self, level, fields):
        self.append(fields)


@pytest.fixture
def journal():
    return Journal()


@pytest.fixture
def log(tmp_path, journal):
    return AuditLog("pg1", tmp_path, journal)


def stranger(number):
    return AuditRecord(
        f"invalid token from 10.0.{number // 250}.{number % 250}", f"GET /{number}", "denied", 401, identified=False
    )


def test_a_change_is_one_record_and_survives_a_crash_before_its_end(log, tmp_path, journal):
    for record in (CHANGE, replace(CHANGE, outcome="accepted"), replace(CHANGE, id="a2")):
        log.record(record)
    log.close(5.0)
    with (tmp_path / files.CHANGES).open("a") as file:
        file.write('{"requester": "torn')
    files.append(tmp_path, replace(CHANGE, id="a3", outcome="refused", at="9"))
    found = AuditLog("pg1", tmp_path, Journal()).read(AskAudit("", 10)).records
    assert sorted((each.id, each.outcome) for each in found) == [
        ("a1", "accepted"),
        ("a2", "started"),
        ("a3", "refused"),
    ]
    assert [fields["outcome"] for fields in journal] == ["accepted"]


def test_a_flood_is_counted_and_hides_no_real_token(log, tmp_path, journal):
    for number in range(5000):
        log.record(stranger(number))
    log.record(DENIED)
    found = log.read(AskAudit("", 1000, "denials")).records
    assert (sum(each.count for each in found), len(found)) == (5001, KINDS_LIMIT + 2)
    assert DENIED.requester in {each.requester for each in found}
    log.close(5.0)
    assert len(journal) == len((tmp_path / files.DENIALS).read_text().splitlines()) == KINDS_LIMIT + 2


def test_repeated_changes_that_are_denied_after_their_start_leave_no_open_record(log):
    for number in range(3):
        log.record(replace(CHANGE, id=f"a{number}"))
        log.record(replace(CHANGE, id=f"a{number}", outcome="denied"))
    found = log.read(AskAudit("", 10)).records
    assert sorted((each.outcome, each.count) for each in found) == [("denied", 1), ("denied", 2)]


def test_repetitions_are_written_when_the_window_ends():
    denials = Denials()
    assert [denials.add(DENIED, float(n)) for n in range(4)] == [[DENIED], [], [], []]
    assert denials.add(DENIED, WINDOW_S) == [replace(DENIED, count=3), DENIED]


def test_denials_fill_only_their_own_files(tmp_path, monkeypatch):
    monkeypatch.setitem(files.LIMIT_BYTES, files.DENIALS, 2000)
    monkeypatch.setitem(files.LIMIT_BYTES, files.ATTEMPTS, 2000)
    files.append(tmp_path, accepted := replace(CHANGE, outcome="accepted"))
    for number in range(200):
        for outcome in ("started", "refused", "denied"):
            files.append(tmp_path, replace(CHANGE, outcome=outcome))
        files.append(tmp_path, stranger(number))
    assert sum(path.stat().st_size for path in tmp_path.iterdir()) < 11000
    assert list(files.newest_first(tmp_path, files.CHANGES)) == [accepted]
    assert next(files.newest_first(tmp_path, files.DENIALS)) == stranger(199)


def test_a_disk_that_takes_no_record_is_reported_and_blocks_nothing(log, tmp_path, journal):
    (tmp_path / files.CHANGES).symlink_to(tmp_path / "elsewhere")
    log.record(replace(CHANGE, outcome="accepted"))
    log.close(0.5)
    assert ([alert.code for alert in log.alerts], len(journal)) == (["audit.failed"], 1)
    assert not (tmp_path / "elsewhere").exists()


@pytest.mark.parametrize(
    ("login_uid", "sudo_user", "person"),
    [(None, "", ""), (None, "ada", " (ada)"), (0, "ada", " (root, ada)"), (4_000_001, "", " (login uid 4000001)"),
     (None, "a\nb) (root", "")],
)  # fmt: skip
def test_the_person_behind_an_account(login_uid, sudo_user, person):
    assert with_person("uid 0", login_uid, sudo_user) == f"uid 0{person}"
