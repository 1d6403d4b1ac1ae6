"""The logic of `verify` and `repair` (R29)."""

import random
import struct
from itertools import product
from types import SimpleNamespace

import numpy as np
import pytest

from appliance.cluster.apply import apply
from appliance.cluster.config import read_policy
from appliance.cluster.integrity.commands import BeginPageCheck, NoteDamage
from appliance.cluster.integrity.copies import holds_last_copy, is_damaged_everywhere
from appliance.cluster.integrity.values import Baseline, DamagedFile, Integrity, MemberDamage, Run, Scope
from appliance.cluster.records import Config, OperationKind, Order
from appliance.features.integrity import compare, pages, scan, write
from appliance.features.integrity.files import DataFiles
from appliance.features.integrity.occasions import due
from appliance.features.integrity.pages import Page
from appliance.frozen import replace
from appliance.ha.model.health import Health
from appliance.node.health.damage import with_known_damage
from appliance.postgres.datadir.checksum import checksum
from tests.unit.cluster.building import state

PATH, DAY_S = "base/5/20000", 86400.0
BEGIN = BeginPageCheck("v1", OperationKind.VERIFY, Scope(), Order("root"))


def damaged(name, first=3, count=1, **more):
    return MemberDamage(f"inc-{name}", (DamagedFile(PATH, (Run(first, count),), count, ("zeroed",)),), **more)


def page(block, lsn, value=b"a", infomask=0):
    content = bytearray(pages.empty_page(block, 8192))
    struct.pack_into("=II4xHH", content, 0, lsn >> 32, lsn & 0xFFFFFFFF, 28, 8160)
    struct.pack_into("=I", content, 24, 8160 | 1 << 15 | 25 << 17)
    struct.pack_into("=I16xH2xc", content, 8160, 700, infomask, value)
    struct.pack_into("=H", content, 8, checksum(bytes(content), block))
    return bytes(content)


def files(directory, *segments):
    (directory / PATH).parent.mkdir(parents=True)
    (directory / "PG_VERSION").write_text("15")
    own = DataFiles(str(directory), 15, 8192, 4, True)
    for number, content in enumerate(segments):
        own.file(PATH, number).write_bytes(content)
    return own


@pytest.mark.parametrize("checksums", [True, False])
def test_the_scan_and_the_second_reading_agree_on_any_page(checksums):
    draw, contents = random.Random(1), []
    for block in range(131072, 131372):
        content = bytearray(draw.choice((page(block, draw.getrandbits(40)), bytes(8192), draw.randbytes(8192))))
        content[draw.choice((draw.randrange(28), draw.randrange(8192)))] ^= draw.choice((0, 1, 128))
        contents.append(bytes(content))
    keys = scan.page_keys(
        np.frombuffer(bytearray().join(contents), np.uint32).reshape(300, -1),
        np.arange(131072, 131372),
        checksums=checksums,
    )
    each = (pages.examined(content, 131072 + at, 8192, checksums=checksums) for at, content in enumerate(contents))
    assert keys["lsn"].tolist() == [int(scan.INVALID) if found.state == "invalid" else found.lsn for found in each]


@pytest.mark.gate("verify")
def test_a_scan_nominates_what_differs_before_the_horizon_also_in_later_segments(tmp_path):
    sound = [page(block, 100) for block in range(6)]
    other = [page(0, 100, b"b"), bytes(8192), page(2, 900), page(9, 100), page(4, 50)]
    for name, content in (("a", sound), ("b", other)):
        own = files(tmp_path / name, b"".join(content[:4]), b"".join(content[4:]))
        scan.scan(own, tmp_path / f"{name}.keys", 0, lambda *_: None)
    for horizon, expected in ((500, [0, 1, 3, 4, 5]), (0, [3])):
        scan.nominate({str(tmp_path / "a.keys"): 500, str(tmp_path / "b.keys"): horizon}, 1000, tmp_path / "out")
        assert (tmp_path / "out").read_text().splitlines() == [f"{PATH} {block}" for block in expected]


def test_a_hint_bit_and_an_unwritten_change_are_no_damage():
    old, hinted, changed = (
        pages.examined(p, 0, 8192) for p in (page(0, 100), page(0, 200, infomask=0x100), page(0, 200, b"b"))
    )

    def verdict(other, horizon_lsn, end_lsn=1000):
        return compare.judge({"a": old, "b": other, "c": other}, dict.fromkeys("abc", horizon_lsn), end_lsn, 3, "a")[0]

    assert verdict(hinted, 500) == verdict(changed, 150) == compare.Verdict()
    assert verdict(changed, 500).overruled == (("a", "stale"),)
    assert verdict(changed, 150, 160).outvoted == ("a",), "no WAL can have written that page"


@pytest.mark.parametrize("special", [b"", bytes(16), bytes(6) + b"\x92\xf0", bytes(8)])
def test_the_scan_and_the_second_reading_notice_the_same_changed_bits(special):
    draw, base = random.Random(3), bytearray(page(0, 100)[: 8192 - len(special)] + special)
    struct.pack_into("=H", base, 16, 8192 - len(special))
    contents = [bytes(base)]
    for at, bit in product((*range(10), *range(20, 40), draw.randrange(40, 8150), *range(8150, 8188)), range(8)):
        contents.append(bytes(base[:at]) + bytes([base[at] ^ 1 << bit]) + base[at + 1 :])
    words = np.frombuffer(bytearray().join(contents), np.uint32).reshape(len(contents), -1)
    scanned = scan.page_keys(words, np.zeros(len(contents)), checksums=False)["digest"].tolist()
    read = [pages.examined(each, 0, 8192, checksums=False).digest for each in contents]
    assert [each == scanned[0] for each in scanned] == [each == read[0] for each in read]
    assert 100 < len(set(read)) < len(read) - 100


def test_both_digests_accept_any_contents_behind_a_sane_header():
    draw, contents = random.Random(4), []
    for _ in range(130):
        contents.append(content := bytearray(draw.randbytes(8192)))
        edges = sorted(draw.choice((draw.randint(1, 40), draw.randint(1, 8192), 8176, 8192)) for _ in range(3))
        struct.pack_into("=4H", content, 10, 0, *edges)
        assert pages.examined(bytes(content), 0, 8192, checksums=False).digest

    def scanned(some):
        words = np.frombuffer(bytearray().join(some), np.uint32).reshape(len(some), -1)
        return scan.page_keys(words, np.zeros(len(some)), checksums=False).tolist()

    assert scanned(contents) == [scanned([each])[0] for each in contents], "a page does not affect its neighbors"


def test_a_source_is_neither_unused_nor_possibly_stale():
    old, broken = Page("valid", 100, "x"), Page("invalid", 200)
    assert compare.source({"a": Page("zeroed"), "b": broken}, {"b"}, 500) == ""
    assert compare.source({"a": old, "b": broken}, {"b"}, 500) == ""
    assert compare.source({"a": old, "b": broken, "c": old}, {"b"}, 500) == "", "two members can both be stale"
    assert compare.source({"a": old, "b": Page("invalid", 200, "x")}, {"b"}, 500) == "a", "only the LSN is damaged"
    for other, expected in ((Page("invalid", 100), "a"), (Page("invalid", 90), ""), (Page("no file"), "")):
        assert compare.source({"a": old, "b": other, "c": other}, {"b", "c"}, 500) == expected
    assert compare.source({"a": old, "b": Page("invalid", 1 << 60)}, {"b"}, 500) == "a"


@pytest.mark.gate("repair")
def test_only_a_version_from_before_the_horizon_is_written_and_a_short_segment_gets_its_length(tmp_path):
    own = files(tmp_path / "data", page(0, 50) + page(1, 400) + page(9, 100), page(4, 100))
    write.stage(tmp_path / "data", "a1", PATH, {0: page(0, 100), 1: page(1, 400), 2: page(2, 900)})
    assert write._write(own, tmp_path / "data.repair/a1", 500) == "wrote 1 page"
    assert own.file(PATH, 0).read_bytes() == page(0, 100) + page(1, 400) + page(9, 100) + bytes(8192)
    assert [file.read_bytes() for file in tmp_path.glob("data.damaged-pages/*")] == [page(0, 50)]
    with pytest.raises(ValueError, match="not the file of a relation"):
        own.read("../credentials", 0)


def test_the_stored_runs_are_few_and_cover_every_block():
    draw = random.Random(2)
    for _ in range(100):
        blocks = set(draw.sample(range(-1, 200), draw.randint(1, 60)))
        assert {block for run in pages.runs_of(blocks, 99) for block in run.blocks} == blocks
        assert {block for run in pages.runs_of(blocks, 3)[:3] for block in run.blocks} >= blocks


def test_a_result_counts_only_for_its_epoch_and_directory_and_makes_the_member_unfit():
    running, note = apply(state(), BEGIN).state, NoteDamage("v1", 4, {"pg2": damaged("pg2")}, 1.0)
    assert running.under_way == ()
    assert apply(running, replace(note, epoch=3)).refused
    assert apply(running, replace(note, members={"pg2": damaged("pg3")})).refused
    noted = apply(running, note).state
    assert noted.events[-1].kind == "member.damaged"
    assert [len(with_known_damage(Health(), noted, name).faults) for name in ("pg1", "pg2")] == [0, 1]


def test_the_last_sound_copy_is_known_block_by_block():
    members = {"pg1": damaged("pg1", 0, 10), "pg2": damaged("pg2", 0, 10), "pg3": damaged("pg3", 0, 9)}
    present = state(integrity=Integrity(members=members))
    assert [holds_last_copy(present, name) for name in members] == [False, False, True]
    assert is_damaged_everywhere(present)
    assert not holds_last_copy(state(integrity=Integrity(members={"pg1": damaged("pg1")})), "pg2")


def _due(present, now_s):
    return due(SimpleNamespace(state=present, policy=read_policy(present.config.document), reports={}, wall_time=now_s))


def test_a_scheduled_time_is_used_once_and_not_before_the_schedule_was_set():
    present = state(config=Config(1, {"integrity": {"verify": "daily 03:00"}}, "1970-01-11T04:00:00+00:00"))
    assert _due(present, 10.5 * DAY_S) is None
    begun = apply(present, _due(present, 11.5 * DAY_S)).state
    assert apply(begun, BEGIN).state.page_check.id == "v1"
    assert _due(replace(begun, operations=()), 11.6 * DAY_S) is None


def test_automatic_repair_stops_on_a_failing_disk():
    members = {"pg2": damaged("pg2", episodes_s=(1.0, 2.0, 3.0)), "pg3": damaged("pg3", episodes_s=(3.0,))}
    present = state(
        config=Config(1, {"integrity": {"repair": "auto", "verify": "off"}}), integrity=Integrity(members=members)
    )
    assert _due(present, DAY_S).scope.members == ("pg3",)
    assert _due(replace(present, config=Config(1, {"integrity": {"verify": "off"}})), DAY_S) is None


def test_members_that_differ_are_not_repaired_automatically_and_keep_their_versions():
    def side(name, kind, sound_lsn):
        file = replace(damaged(name).files[0], kinds=(kind,), baseline=Baseline(sound_lsn=sound_lsn))
        return name, MemberDamage(f"inc-{name}", (file,))

    members = dict([side("pg1", "unconfirmed", 90), side("pg2", "unconfirmed", 90), side("pg3", "differs", 0)])
    running = apply(state(config=Config(1, {"integrity": {"repair": "auto", "verify": "off"}})), BEGIN).state
    noted = replace(apply(running, NoteDamage("v1", 4, members, 1.0)).state, operations=())
    assert _due(noted, DAY_S) is None
    assert [len(with_known_damage(Health(), noted, name).faults) for name in members] == [0, 0, 1]
    assert [holds_last_copy(noted, name) for name in members] == [False, False, True]
    assert is_damaged_everywhere(noted)
    assert not any(each.episodes_s for each in noted.integrity.members.values())
