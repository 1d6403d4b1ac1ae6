"""A base backup that does not fit compressed is stopped, and not repeated at once."""

import pytest

from appliance.postgres.jobs.copy_space import CopyWatch, DiskFillingError
from appliance.postgres.util import disk_space
from appliance.postgres.util.errors import PostgresError

MIB = 1 << 20


def test_a_failed_copy_is_repeated_only_after_a_change(tmp_path, monkeypatch):
    def leave(free_mib):
        monkeypatch.setattr(disk_space, "measure", lambda _: disk_space.Space(free_mib * MIB, 1000 * MIB, True))

    def watch(size_mib):
        return CopyWatch(tmp_path / "data", {tmp_path: size_mib * MIB})

    for free_mib, size_mib, is_urgent in ((400, 2000, False), (300, 1500, False), (300, 2000, True)):
        leave(300)
        first = watch(2000)
        first.begin(is_urgent=False)
        first.check()
        leave(60)
        with pytest.raises(DiskFillingError, match="only 60 MiB free"):
            first.check()
        first.record_failure()
        leave(300)
        with pytest.raises(PostgresError, match=r"remove .*data\.no-space to try again"):
            watch(2000).begin(is_urgent=False)
        leave(free_mib)
        watch(size_mib).begin(is_urgent=is_urgent)
