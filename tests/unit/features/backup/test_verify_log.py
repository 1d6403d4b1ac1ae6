"""Other wording in the log of `pgbackrest verify` cannot hide damage."""

import pytest

from appliance.features.backup.verify_log import VerifyLog
from appliance.postgres.util.errors import PostgresError

FULL = "20270103-140344F"
INCREMENTAL = f"{FULL}_20270103-140452I"
CHAINS = {FULL: (FULL,), INCREMENTAL: (FULL, INCREMENTAL)}
SEGMENT = "000000010000000000000004"
BAD_FILE = f"P01   INFO: invalid checksum '{FULL}/pg_data/base/5/1259.zst'"
BAD_SEGMENT = f"P01   INFO: invalid checksum '15-1/{SEGMENT[:16]}/{SEGMENT}-{'a' * 40}.zst'"


def summary(status="valid", valid_segments=9):
    yield f"  archiveId: 15-1, total WAL checked: 9, total valid WAL: {valid_segments}"
    for label in CHAINS:
        yield f"  backup: {label}, status: {status}, total files checked: 5, total valid files: 5"


def read(*lines):
    log = VerifyLog()
    for line in lines:
        log.read(line)
    log.expect_explained(CHAINS)
    return set(log.files), log.segments


def test_named_damage_explains_the_summary():
    assert read(*summary()) == (set(), set())
    assert read(BAD_FILE, *summary("invalid")) == ({FULL}, set())
    assert read(BAD_SEGMENT, *summary(valid_segments=8)) == (set(), {SEGMENT})


@pytest.mark.parametrize(
    "lines",
    [
        [BAD_FILE.replace("invalid checksum", "checksum mismatch"), *summary("invalid")],
        [BAD_SEGMENT.replace("invalid checksum", "checksum mismatch"), *summary(valid_segments=8)],
        [line.replace("status:", "result:") for line in summary()],
        [line.replace("total valid WAL", "sound WAL") for line in summary()],
        [],
    ],
)
def test_a_result_that_is_not_understood_does_not_pass(lines):
    with pytest.raises(PostgresError, match="run it by hand"):
        read(*lines)


def test_a_duplicate_segment_is_named():
    log = VerifyLog()
    log.read(f"P00   INFO: duplicate WAL '{SEGMENT}' for '15-1' exists, skipping")
    assert log.duplicates == {SEGMENT}
