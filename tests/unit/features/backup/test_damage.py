"""Known damage decides the windows, the choice of a backup, retention, the schedule and the status."""

from dataclasses import replace
from random import Random

import pytest

from appliance.cluster.backup.commands import BeginRepositoryTask, BeginTask, EndTask, NoteAssessedCatalog
from appliance.cluster.backup.values import Attempt, Damage, Target, Task
from appliance.cluster.commands import SetConfig
from appliance.cluster.records import OperationKind, Phase
from appliance.features.backup import windows
from appliance.features.backup.jobs.expire import _plan
from appliance.features.backup.jobs.listing import Listed
from appliance.features.backup.jobs.specs import Expire, Listing
from appliance.features.backup.repository import Details, Repository, Stanza
from appliance.features.backup.retention import ExpiryError, Retention
from appliance.features.backup.windows import History, TargetError
from appliance.status.cluster import cluster_view
from tests.unit.api.building import TAKEN_S
from tests.unit.cluster.backups import CATALOG, NOW_S, ORDER, after, backup, enabled, refusal, restore
from tests.unit.cluster.building import BACKUP, STANZA
from tests.unit.features.backup.test_leader import planned
from tests.unit.features.backup.test_pgbackrest import member
from tests.unit.features.backup.test_status import gauges, shown
from tests.unit.features.backup.test_windows import END, SIZE, some_repository, taken

HISTORY = History(1, (), SIZE)
A, B, C = (replace(taken(1, lsn, lsn + 5), label=label) for label, lsn in zip("ABC", (20, 100, 200), strict=True))
FULLS = {label: (label,) for label in "ABC"}


def assessed(damaged="", backups=(A, B, C), archived=((0, END),), history=HISTORY, kind="pages"):
    damage = tuple(Damage(name, kind, "why") for name in damaged)
    return windows.catalog(history, backups, archived, lambda _, end_lsn: end_lsn * 10.0, 0.0, None, damage)


def chosen(found, target=Target()):
    return windows.resolve(STANZA, target, HISTORY, found).backup


def test_a_damaged_backup_is_used_only_by_name():
    assert (chosen(assessed("C")), chosen(assessed("A"), Target("name", name="x"))) == (B, B)
    assert (assessed("ABC").windows, chosen(assessed("ABC"), Target(backup="B"))) == ((), B)
    with pytest.raises(TargetError, match="--backup A --allow-damage"):
        chosen(assessed("A"), Target("lsn", lsn=50))


def test_damaged_or_missing_wal_is_not_taken_for_the_end_of_the_archive():
    for found in (assessed([HISTORY.file_of(END // SIZE)], kind="wal"), assessed(archived=((0, 160),))):
        with pytest.raises(TargetError, match="has a gap"):
            chosen(found)


@pytest.mark.parametrize(
    ("damaged", "drills", "expired"),
    [
        ("", {}, [A, B]),
        ("C", {}, [A]),
        ("BC", {}, [B]),
        ("ABC", {}, []),
        ("B", {"B": False}, []),
        ("", {"B": True, "C": False}, [A]),
        ("B", {"B": False, "C": True}, [A, B]),
    ],
)
def test_retention_keeps_the_last_sound_backup(damaged, drills, expired):
    assert Retention(assessed(damaged), FULLS, drills).outdated(1e9) == expired


def test_retention_never_loses_a_moment_after_the_cutoff_and_names_every_loss():
    expiries = 0
    for seed in range(400):
        history, _, files, backups = some_repository(rng := Random(seed))
        backups, chains, chain = [replace(b, label=str(at)) for at, b in enumerate(backups)], {}, ()
        for each in backups:
            chains[each.label] = chain = (*rng.choice(((), (), chain)), each.label)
        damaged, archived = [b.label for b in backups if rng.random() < 0.3], windows.runs(history, files)
        retention, cutoff_s = (
            Retention(assessed(damaged, backups, archived, history), chains, {}),
            rng.randrange(END) * 10.0,
        )
        removed = retention.outdated(cutoff_s)
        left = [b for b in retention.catalog.backups if b not in removed]
        before, now = (
            {lsn for w in found.windows for lsn in range(w.start_lsn, w.end_lsn + 1)}
            for found in (retention.catalog, assessed(damaged, left, archived, history))
        )
        assert all(lsn * 10.0 < cutoff_s for lsn in before - now), seed
        assert {label for b in left for label in chains[b.label]} == {b.label for b in left}, seed
        assert (bool(now), any(" to " in text for text in retention.losses(removed))) == (
            bool(before),
            before != now,
        ), seed
        expiries += bool(removed)
    assert expiries > 30


def test_a_named_backup_goes_with_those_that_build_on_it():
    assert Retention(assessed(), FULLS | {"B": ("A", "B")}, {}).named("A") == [A, B]


@pytest.mark.parametrize(
    ("found", "label", "cause"),
    [
        (assessed(), "D", "does not exist"),
        (assessed("A", (A,)), "A", "only full backup"),
        (assessed("BC"), "A", "no sound backup"),
        (assessed(archived=((0, 160), (192, END))), "C", "no sound backup"),
    ],
)
def test_the_backup_that_the_newest_commits_need_cannot_be_removed(found, label, cause):
    with pytest.raises(ExpiryError, match=cause):
        Retention(found, FULLS, {}).named(label)


@pytest.mark.parametrize(
    ("damaged", "notes", "expired"), [("", {}, ["old"]), ("A", {}, []), ("", {"appliance-drill": "unfinished"}, [])]
)
def test_a_retired_stanza_stays_until_the_current_one_has_a_sound_backup(tmp_path, damaged, notes, expired):
    site = member(tmp_path, "a", "").site
    for name in ("old", "new"):
        Repository(site, name).write_probe()
    listed = Listed(
        HISTORY, assessed(damaged, (A,)), Stanza(15, "15-1", (A,), SIZE, {"A": Details(("A",), False, notes)})
    )
    plan = _plan(Repository(site, "new"), Expire(Listing("new"), 14, ("gone", "old", "new")), listed)
    assert (list(plan.stanzas), "retired stanza old" in plan.text) == (expired, bool(expired))


def test_a_damaged_newest_backup_is_reported_and_replaced():
    damage = (Damage(BACKUP.label, "files", "why"),)
    assert [p.code for p in cluster_view(shown(damage=damage), TAKEN_S).problems] == ["backup.damaged"]
    assert "backup_last_success_timestamp_seconds" not in gauges(shown(damage=damage))
    (begun,) = planned(after(enabled(), NoteAssessedCatalog(STANZA, 1, CATALOG, damage)))
    assert (begun.kind, begun.task.full) == (OperationKind.BACKUP, True)


def test_invalid_pages_do_not_fill_the_repository_with_retries():
    failed = after(
        enabled(damage=(Damage(BACKUP.label, "pages", ""),)), backup(), EndTask("b1", Attempt(False, NOW_S, 1.0, ""))
    )
    assert [len(planned(failed, later_s=hours * 3600)) for hours in (5, 7)] == [0, 1]


def test_an_expiry_excludes_other_tasks_and_yields_to_a_restore():
    present, fields = enabled(), ("e1", OperationKind.EXPIRE, Task("pg1"), ORDER)
    assert refusal(present, BeginTask(*fields)) == "operation.kind"
    assert refusal(after(present, restore()), BeginRepositoryTask(*fields)) == "operation.running"
    assert refusal(expiring := after(present, BeginRepositoryTask(*fields)), backup()) == "operation.running"
    assert after(expiring, restore()).operations[0].phase is Phase.CANCELLED
    assert after(expiring, EndTask("e1", Attempt(True, NOW_S, 1.0, ""))).backups == present.backups


@pytest.mark.gate("pin", "unpin")
def test_a_pin_keeps_a_backup_and_its_base_from_every_expiry():
    chains = FULLS | {"B": ("A", "B")}
    for pinned, expired in (("", [A, B]), ("A", [B]), ("B", [])):
        assert Retention(assessed(), chains, {}, frozenset(pinned)).outdated(1e9) == expired
    with pytest.raises(ExpiryError, match="backup B is pinned"):
        Retention(assessed(), chains, {}, frozenset("B")).named("A")
    present = enabled()
    for kind, pinned in ((OperationKind.PIN, ("A",)), (OperationKind.UNPIN, ())):
        present = after(present, BeginRepositoryTask(kind, kind, Task("pg1", key="A"), ORDER))
        present = after(present, EndTask(kind, Attempt(True, 0, 0, "")))
        assert present.backups.pinned == pinned


@pytest.mark.gate("backup_verify")
def test_a_scheduled_verification_needs_format_3_and_runs_once():
    before = enabled()
    document = {**before.config.document, "backup": {**before.config.document["backup"], "verify": "hourly"}}
    change = SetConfig(before.config.version, document)
    assert refusal(replace(before, format=2), change) == "config.invalid"
    (begun,) = planned(present := after(before, change))
    present = after(after(present, begun), EndTask(begun.id, Attempt(False, 0, 0, "damaged")))
    assert (present.backups.last_verify.message, refusal(present, replace(begun, id="b"))) == ("damaged", "backup.due")
    assert not planned(present)


def test_a_moved_repository_inherits_no_verification_and_no_pin():
    before = enabled(pinned=("A",), last_verify=Attempt(True, 0, 0, ""))
    document = {**before.config.document, "backup": {"enabled": False}}
    backups = after(before, SetConfig(before.config.version, document)).backups
    assert (backups.pinned, backups.last_verify) == ((), None)
