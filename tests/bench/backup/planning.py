"""The time and memory to plan a restore, with a million archived segments against a thousand."""

import re
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

from appliance.cluster.backup.values import Target
from appliance.features.backup.jobs import specs
from appliance.frozen import replace
from tests.bench.result import Result, alternate, ratio
from tests.harness.cluster import Cluster
from tests.harness.repository import LISTING, STANZA, Archiving


def planning(runs: int, segments: int = 1_000_000) -> Iterator[Result]:
    """The generated segments are between two real backups, in one recovery window. The plans have no known catalog."""
    with Cluster(1, on_disk=True) as cluster:
        servers, peaks = [Archiving(cluster.directory, segment_mb=16) for _ in range(2)], list[float]()
        for server, count in zip(servers, (segments, 1000), strict=True):
            server.back_up()
            server.skip_wal(count)
            folders = sorted(server.archive.glob("0*"))[1:-1]  # the backup would list them, which takes minutes
            hidden = [folder.rename(server.directory / folder.name) for folder in folders]
            server.back_up()
            for folder in hidden:
                folder.rename(server.archive / folder.name)
        time.sleep(2)  # a window starts a second after its backup
        moment_s = time.time()
        for server in servers:
            server.flush()
        for name, listing, target in (
            ("latest", LISTING, Target()),
            ("time", LISTING, Target("time", moment_s)),
            ("bootstrap", specs.Listing(STANZA), Target()),
        ):
            sides = [partial(_timed, server, specs.Resolve(listing, target, False), peaks) for server in servers]
            what = f"plan a restore ({name}), {segments:,} segments against 1,000"
            yield ratio(f"planning-{name}", what, *alternate(sides, runs), limit=2.0)
        whole_s = _timed(servers[0], specs.ListRepository(LISTING), peaks)
        known = servers[0].result().catalog
        assert (len(known.windows), known.gaps) == (1, ()), known
        again = (specs.ListRepository(replace(LISTING, known=known, turn=turn, damaged=())) for turn in range(runs))
        times = tuple(_timed(servers[0], spec, peaks) for spec in again)
        yield Result("planning-catalog", "update the catalog", "s", times, f"{whole_s:.1f} s without a known one")
        yield Result("planning-memory", "memory of these jobs, at most", "MiB", (max(peaks),), limit=150)


def _timed(server: Archiving, spec: specs.Spec, peaks: list[float]) -> float:
    began_s, process = time.monotonic(), server.launch(spec)
    while process.poll() is None:
        with suppress(OSError):
            status = Path(f"/proc/{process.pid}/status").read_text()
            peaks += (int(kib) / 1024 for kib in re.findall(r"VmHWM:\s+(\d+)", status))
        time.sleep(0.005)
    took_s = time.monotonic() - began_s
    assert not server.result().code, server.result()
    return took_s
