"""The time to compute the recovery window from a large archive, and its effect on the control loop."""

import json
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from appliance.features.backup.jobs import specs
from appliance.features.backup.runtime.context import MODULE
from appliance.postgres.jobs.runner import SPEC_FILE
from appliance.postgres.util.binaries import find
from tests.bench.result import Result
from tests.harness import backups
from tests.harness.cluster import Cluster
from tests.harness.node import Node
from tests.harness.places import give

SEGMENTS = range(4096, 4096 + 100_000)
"""Empty files far above the real segments. They hold no backup, so they are listed and sorted but never opened."""
SEGMENT_BYTES, PER_FOLDER = 1 << 24, 256
_LONGEST = "appliance_loop_longest_seconds"


def window(runs: int) -> Iterator[Result]:
    with Cluster(1, on_disk=True) as cluster:
        repository = backups.with_backups(cluster)
        node = backups.up(cluster)
        few_s, _ = _listing(node)
        node.end(signal.SIGTERM)  # resets the metric, which includes the bootstrap; PostgreSQL keeps running
        node.start()
        backups.settled(cluster)
        (archive,) = repository.glob("archive/*/*-1")
        _add_segments(archive, node.view()["timeline"])
        times = []
        for _ in range(runs):
            took_s, archived_lsn = _listing(node)
            assert archived_lsn == SEGMENTS.stop * SEGMENT_BYTES, "the listing has missed the added segments"
            times.append(took_s)
        what = f"recovery window from {len(SEGMENTS):,} archived segments"
        yield Result("window", what, "s", tuple(times), f"{few_s:.2f} s without them")
        before_s = node.metrics()[_LONGEST]
        for _ in range(runs):
            backups.run(node, "backup", "check")  # the node runs the same job, and records its result
        longest_s = node.metrics()[_LONGEST]
    notes = f"the maximum since the node started; {1000 * before_s:.0f} ms before its listings"
    yield Result("window-loop", "longest control loop iteration meanwhile, at most", "ms", (1000 * longest_s,), notes)


def _add_segments(archive: Path, timeline: int) -> None:
    for number in SEGMENTS:
        high, low = divmod(number, PER_FOLDER)
        folder = archive / f"{timeline:08X}{high:08X}"
        if low == 0:
            folder.mkdir()
            give(folder)
        (folder / f"{folder.name}{low:08X}-{number:040x}.zst").touch()


def _listing(node: Node) -> tuple[float, int]:
    """Run the node's listing job without a cached catalog. Return its duration and the end of the archive."""
    (directory := node.directory.parent / "listing").mkdir(exist_ok=True)
    give(directory)
    site = specs.Site(
        program="pgbackrest",
        directory=str(node.directory / "backup"),
        bin_dir=str(find().directory),
        data_dir=str(node.data_dir),
        wal_dir="",
        socket_dir=str(node.directory / "run"),
        port=node.place.postgres_port,
    )
    listing = specs.Listing(backups.backups(node)["stanza"], node.view()["timeline"], forks=())
    (directory / SPEC_FILE).write_text(specs.encode(site, specs.ListRepository(listing)))
    command, began_s = [sys.executable, "-P", "-m", MODULE, directory], time.monotonic()
    subprocess.run(command, cwd=directory, env=node.installation.environment, user=directory.stat().st_uid, check=True)
    took_s = time.monotonic() - began_s
    catalog = json.loads((directory / specs.RESULT_FILE).read_text())["catalog"]
    assert catalog["windows"], catalog
    return took_s, catalog["archived_lsn"]
