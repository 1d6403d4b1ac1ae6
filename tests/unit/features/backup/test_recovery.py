"""The logic of `backup find`, `open` and `extract`, of the second repository and of the stored configuration."""

import random
import struct

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.backup.commands import BeginRepositoryTask, DiscardArtifacts, EndTask, NameSecondStanza
from appliance.cluster.backup.values import Attempt, Selection, Target, Task
from appliance.cluster.commands import CancelOperation, SetConfig
from appliance.cluster.records import OperationKind, Phase
from appliance.cluster.values import Position
from appliance.features.backup import stored_config
from appliance.features.backup.recovery.names import RELATIONS, Names
from appliance.features.backup.recovery.opened import Opened
from appliance.features.backup.recovery.scope import table_oid
from appliance.features.backup.recovery.transactions import Search
from appliance.frozen import replace
from appliance.postgres.util.errors import PostgresError
from tests.unit.cluster.backups import ORDER
from tests.unit.cluster.building import AT, PLAN
from tests.unit.cluster.format_3 import OPEN, OPENED, with_second


def after(state, *commands):
    for command in commands:
        applied = apply(state, command)
        assert applied.refused is None
        state = applied.state
    return state


@pytest.mark.gate("open")
def test_an_open_copy_blocks_no_task_and_the_next_open_replaces_it():
    opened = after(with_second(), OPEN, OPENED)
    assert (opened.running_task(), opened.backups.open_copy) == (None, OPENED.artifact)
    assert after(opened, replace(OPEN, id="o2")).backups.open_copy is None
    assert after(opened, DiscardArtifacts("o1", "copy", ORDER)).events[-1].kind == "backup.closed"
    assert apply(opened, OPENED).refused


@pytest.mark.gate("extract")
def test_a_load_follows_the_primary_and_its_database_is_remembered_after_a_cancellation():
    begin = replace(OPEN, kind=OperationKind.EXTRACT, selection=Selection("shop", into="new"))
    dumped = replace(OPENED, artifact=replace(OPENED.artifact, kind="files"))
    loading = after(with_second(), begin, dumped)
    assert loading.running_task().task.member == ""
    assert apply(loading, dumped).refused
    cancelled = after(loading, CancelOperation("o1", "root", AT))
    assert [each.kind for each in cancelled.backups.artifacts] == ["files", "database"]
    assert after(cancelled, DiscardArtifacts("o1", "database", ORDER)).backups.artifacts == ()


def test_the_second_repository_has_its_own_results_and_ends_with_its_setting():
    begin = BeginRepositoryTask("b1", OperationKind.BACKUP, Task(), ORDER, second=True)
    assert apply(with_second(), begin).refused
    running = after(with_second(), NameSecondStanza(1.0), begin)
    failed = after(running, EndTask("b1", Attempt(False, 2.0, 1.0, "unreachable"))).backups
    assert (failed.failures, failed.second.failures) == (0, 1)
    document = {**running.config.document, "backup": {"enabled": True}}
    disabled = after(running, SetConfig(running.config.version, document))
    assert (disabled.backups.second, disabled.operations[-1].phase) == (None, Phase.CANCELLED)
    assert disabled.backups.catalog == running.backups.catalog


def test_a_copy_moves_only_forward_on_its_own_history():
    def at(lsn, timeline=1, *forks):
        return replace(PLAN, target=Target("lsn", lsn=lsn), timeline=timeline, history=forks)

    copy = Opened(at(500), "shop", "")
    assert copy.reaches(at(600), "shop")
    assert copy.reaches(at(600, 2, Position(1, 550)), "shop")
    assert not copy.reaches(at(600, 2, Position(1, 450)), "shop")
    assert not copy.reaches(at(400), "shop")
    assert not copy.reaches(at(600), "")
    assert not replace(copy, timeline=2).reaches(at(600), "shop")


def test_a_table_name_is_text_and_never_a_guess():
    known = [["1", "a.b", "b", "a.b", "b"], ["2", 'c."a.b"', "a.b", "c.a.b", '"a.b"'], ["3", "c.b", "b", "c.b", "b"]]
    assert [table_oid(name, known) for name in ("a.b", '"a.b"', "c.a.b")] == ["1", "2", "2"]
    for name, problem in (("b", "ambiguous"), ("a.*", "does not exist"), ("A.B", "did you mean")):
        with pytest.raises(PostgresError, match=problem):
            table_oid(name, known)


def test_only_an_encrypted_repository_stores_the_secrets_of_the_configuration():
    document = {"ttl": "9s", "postgresql": {"parameters": {"shop.key": "s3cret", "work_mem": "7MB"}}}
    assert stored_config.restored(stored_config.encode(document, with_secrets=True), {}) == (document, [])
    assert stored_config.restored(stored_config.encode(document, with_secrets=False), {"ttl": "8s"}) == (
        {"ttl": "8s", "postgresql": {"parameters": {"work_mem": "7MB"}}},
        ["postgresql.parameters.shop.key"],
    )
    rules = stored_config.encode(
        {"postgresql": {"pg_hba": ["host all all all ldap ldapbindpasswd=x"]}}, with_secrets=False
    )
    for note, problem in ((rules, "pg_hba"), ("", "has no"), (rules[:20], "unreadable")):
        with pytest.raises(ValueError, match=problem):
            stored_config.restored(note, {})


def _line(manager, xid, text):
    head = f"\nrmgr: {manager:<11} len (rec/tot):     54/    54"
    return f"{head}, tx: {xid:>10}, lsn: 0/0100A0D8, prev 0/01000028, desc: {text}"


@pytest.mark.gate("find")
@pytest.mark.parametrize("seed", range(10))
def test_the_search_counts_the_committed_rows_however_the_output_is_split(seed):
    draw, lines, counts, expected = random.Random(seed), [], {}, []
    for _ in range(400):
        xid = draw.randrange(700, 706)
        if draw.random() < 0.85:
            action = draw.choice(("DELETE off 1", "UPDATE old_xmax: 7, old_off: 2", "HOT_UPDATE off 3", "INSERT off 4"))
            lines.append(_line("Heap", xid, f"{action}, blkref #0: rel 1663/5/20000 blk 1"))
            counts[xid] = counts.get(xid, 0) + (action[0] != "I")
            continue
        own, end = draw.choice(((xid, "COMMIT"), (xid, "ABORT"), (0, f"COMMIT_PREPARED {xid}:")))
        lines.append(_line("Transaction", own, f"{end} 2026-12-26 13:05:00.000001 UTC"))
        lines.append(_line("XLOG", 0, f"RESTORE_POINT /1259 blk {draw.randbytes(20).decode('latin1')}"))
        expected += [(xid, count)] if (count := counts.pop(xid, 0)) >= 4 and end != "ABORT" else []
    search = Search(Names(15), 4, lambda *_: True)
    while lines:
        count = draw.randrange(1, 30)
        ends = [at for at, line in enumerate(lines[:count]) if "Transaction" in line]  # this test reuses its XIDs
        count = ends[0] + 1 if ends else count
        search.feed("".join(lines[:count]).encode(), lambda *_: b"")
        del lines[:count]
    assert [(each.xid, each.changes[0].rows) for each in search.found] == expected


@pytest.mark.parametrize("major", [14, 18])
def test_a_row_of_pg_class_is_recognized_among_any_bytes(major):
    draw = random.Random(major)
    for oid in range(20000, 20100):
        name, names = "".join(draw.choices('aZ."; Ж', k=draw.randrange(1, 31))), Names(major)
        row = struct.pack(f"=I64sI16xI{20 + 4 * (major == 18)}x", oid, name.encode(), 2200, oid + 500) + b"\1\0pr"
        names.learn(5, RELATIONS, draw.randbytes(draw.randrange(300)) + row + draw.randbytes(50))
        assert (names.by_file((5, oid + 500)).name, names.by_file((6, oid + 500))) == (name, None)
