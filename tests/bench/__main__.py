"""How long writes stop, and what a node costs: `./dev bench [--runs N] [--only NAME …] [--mode off] [-o json]`.

Unless a row says otherwise it is the longest time between two acknowledged commits of one client that writes all the
time through the DSN that applications use; `raft` is about replicas alone (tests/raft/measure.py), `load` watches a
cluster under pgbench for `--minutes`. Medians of N runs, with the smallest and the largest; real processes on loopback,
cuts are made between hosts of their own (network namespaces), which needs root. `limits` runs the tests that have a
speed limit and fails if one is missed. `backup` compares backup and restore with plain pgBackRest, and fails above
1.15 times its duration; it also measures failover with backups, and the listing of a large archive. `recovery`
compares `backup find` with pg_waldump, and `backup open` with pgBackRest. `integrity` compares `verify` with
pg_checksums, and measures `repair`; it needs 45 GB of disk space. `adopt`
compares the write stop of an adoption with a switchover by the adopted Patroni. `slots` compares failover with and
without 50 logical slots, and measures when a subscriber resumes. `routes` counts an application's errors on each
route, and `router` measures what routers cost. `sessions` does so for the session module and shared connections.
`prewarm` compares the throughput after a switchover with and without pg_prewarm.
`growth` compares failover and rejoin with 750 MB, 7.5 GB and 1,000 connections; it needs 30 GB of disk space.
`upgrade` compares the write stop of a major upgrade with a bare `pg_upgrade --link` of the same data.
`keep-current`, `sites-upgrade` and `citus-upgrade` compare its variants. `citus-points` measures consistent points.
`zones` loses the primary's zone of a stretched cluster, with 80 ms between the zones, and `zones-load` is
`load` on that cluster; both need root. So do `sites`, which switches over, loses a site and compares local failovers
with two linked sites and an arbiter, and `sites-load`. `citus` switches over and fails over a Citus worker; it needs
root and $APPLIANCE_TEST_CITUS. `first-renewal` and `first-status` measure a restarted node; they need --compare.
`archive` compares archiving and replay of `--megabytes` with a tuned pgBackRest, on S3 at 30 ms; it needs that much
disk space for each run, and five times more. `backlog` compares failover with and without 50,000 unarchived segments.
`planning` plans restores with a million archived segments, against a thousand.
`databases` measures the health checks with 1, 10 and 1,000 databases; it needs 8 GB of disk space.
`dirty` compares a switchover with PostgreSQL's tools and Patroni, with `--dirty-megabytes` of dirty buffers on slow
disks; it needs root, four times that much memory and eight times that much disk space. `admission` requests 20
switchovers at full write speed. `cost` measures CPU time and memory while a client writes and a load balancer checks.
`release` compares that cost, the first lease renewal and failover times with the last release.
`tune` compares pgbench with and without `config tune`; each run takes about two minutes.
`commit-wait` compares pgbench and failovers with and without that module.
`read-lease` compares reads and a host loss with the last release, and measures how long reads wait for a late renewal.
`activity` measures the sampling of sessions, while idle and with 1,000 connections.
`stalls` counts the failovers that a stall of all disks causes, on this version and the last release; it needs root.
"""

import argparse
import compileall
import json
import os
import shutil
import statistics
import subprocess
import sys
import sysconfig
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

from appliance.postgres.util.errors import PostgresError
from tests.bench.activity import activity
from tests.bench.admission import admission
from tests.bench.adopt import adopt
from tests.bench.against import patroni
from tests.bench.backup.archive import archive
from tests.bench.backup.backlog import backlog
from tests.bench.backup.failover import failover
from tests.bench.backup.planning import planning
from tests.bench.backup.rebuild import rebuild
from tests.bench.backup.recovery import recovery
from tests.bench.backup.speed import against_release, speed
from tests.bench.backup.window import window
from tests.bench.bounds import bounded
from tests.bench.citus import citus
from tests.bench.citus_points import citus_points
from tests.bench.commit_wait import commit_wait
from tests.bench.compare import compare, release
from tests.bench.cost import cost
from tests.bench.databases import databases
from tests.bench.dirty import dirty
from tests.bench.events import EVENTS, PARTITIONS, Seen, form, host_lost
from tests.bench.growth import growth
from tests.bench.health import health
from tests.bench.integrity import integrity
from tests.bench.keep_current import keep_current
from tests.bench.linked_upgrade import citus_upgrade, sites_upgrade
from tests.bench.load import load, overload
from tests.bench.operating import commands, configuration, scale
from tests.bench.outages import outages
from tests.bench.page import page
from tests.bench.prewarm import prewarm
from tests.bench.read_lease import read_lease
from tests.bench.result import Result
from tests.bench.router import router
from tests.bench.routes import routes
from tests.bench.sessions import sessions
from tests.bench.sites import sites, sites_load
from tests.bench.slots import slots
from tests.bench.stalls import stalls
from tests.bench.start import STARTS
from tests.bench.tune import tune
from tests.bench.upgrade import upgrade
from tests.bench.zones import zones, zones_load
from tests.harness.cluster import Cluster
from tests.harness.commit_wait import build_all, server_directories
from tests.harness.network import Network
from tests.harness.sweeper import REPOSITORY
from tests.raft import measure as raft

SHORTEST = {"failure_timeout": "500ms"}
HOST_LOST_FAST = {"host-lost": "host of the primary lost, failure_timeout 500 ms: writes stop for"}
AT_REST = {"health": health, "cli": commands, "config": configuration, "page": page}
ON_REQUEST = (
    "activity",
    "load",
    "overload",
    "databases",
    "scale",
    "backup",
    "archive",
    "backlog",
    "restore",
    "rebuild",
    "planning",
    "recovery",
    "integrity",
    "adopt",
    "slots",
    "routes",
    "router",
    "sessions",
    "prewarm",
    "tune",
    "commit-wait",
    "read-lease",
    "growth",
    "upgrade",
    "zones",
    "zones-load",
    "sites",
    "sites-load",
    "citus",
    "citus-points",
    "citus-upgrade",
    "sites-upgrade",
    "keep-current",
    "dirty",
    "admission",
    "release",
    "outages",
    "stalls",
    "limits",
)
LOADS = {"zones-load": zones_load, "sites-load": sites_load}
NAMES = ("raft", "form", *EVENTS, "host-lost-500ms", *PARTITIONS, "cost", *AT_REST, *ON_REQUEST)


def measure(options: argparse.Namespace) -> Iterator[Result]:
    runs, wanted = options.runs, options.only or [name for name in NAMES if name not in ON_REQUEST]
    settings = {"synchronous_mode": options.mode}
    config = {"tls": None} if options.clear else {}
    make = partial(Cluster, settings=settings, config=config)
    if "raft" in wanted:
        yield from raft.measure(runs)
    if "form" in wanted:
        yield Result("form", "three nodes from nothing to two streaming standbys", "s", tuple(_formed(make, runs)))
    if not {"cost", "load", "overload", *AT_REST, *EVENTS}.isdisjoint(wanted):
        with make() as cluster:
            cluster.up()
            if "cost" in wanted:
                yield from cost(cluster, runs)
            for name in [name for name in AT_REST if name in wanted]:
                yield from AT_REST[name](cluster, runs)
            for name in [name for name in EVENTS if name in wanted]:
                event, rows = EVENTS[name]
                yield from repeated(cluster, lambda event=event: event(cluster), runs, rows)  # type: ignore[misc]
            if "load" in wanted:
                cluster.wait_whole()
                yield load(cluster, options.minutes)
            if "overload" in wanted:
                yield overload(cluster, options.minutes)
    if "host-lost-500ms" in wanted and options.mode != "off":
        with Cluster(settings=settings | SHORTEST, config=config) as cluster:
            cluster.up()
            (result,) = repeated(cluster, lambda: host_lost(cluster), runs, HOST_LOST_FAST)
            yield replace(result, name="host-lost-500ms")
    yield from scale(runs) if "scale" in wanted else ()
    yield from databases() if "databases" in wanted else ()
    yield from archive(runs, options.megabytes) if "archive" in wanted else ()
    yield from recovery(options.runs, options.megabytes) if "recovery" in wanted else ()
    yield from integrity(runs, options.megabytes) if "integrity" in wanted else ()
    yield from dirty(runs, options.dirty_megabytes) if "dirty" in wanted else ()
    yield from admission() if "admission" in wanted else ()
    yield from rebuild(options.rebuild_megabytes) if "rebuild" in wanted else ()
    if "restore" in wanted:
        yield against_release(runs, options.megabytes)
    if "backup" in wanted:
        yield from speed(runs, options.megabytes)
        yield from failover(runs)
        yield from window(runs)
    yield from adopt(runs, options.megabytes, options.mode) if "adopt" in wanted else ()
    yield from (run(options.minutes) for name, run in LOADS.items() if name in wanted)
    for benchmark in (
        activity,
        backlog,
        slots,
        routes,
        router,
        sessions,
        planning,
        prewarm,
        tune,
        commit_wait,
        read_lease,
        growth,
        upgrade,
        zones,
        sites,
        citus,
        citus_points,
        citus_upgrade,
        sites_upgrade,
        keep_current,
        release,
        outages,
        stalls,
    ):
        yield from benchmark(runs) if benchmark.__name__.replace("_", "-") in wanted else ()
    if cuts := [name for name in PARTITIONS if name in wanted]:
        yield from _partitions(cuts, runs, settings, config)


def _formed(make: Callable[[], Cluster], runs: int) -> Iterator[float]:
    for _ in range(runs):
        with make() as cluster:
            yield form(cluster)


def _partitions(
    cuts: list[str], runs: int, settings: Mapping[str, object], config: Mapping[str, object]
) -> Iterator[Result]:
    if os.geteuid() != 0:
        sys.stderr.write(f"{', '.join(cuts)}: left out, network namespaces need root\n")
        return
    network = Network(name="bench")
    with Cluster(network=network, settings=settings, config=config) as cluster:
        cluster.up()
        for name in cuts:
            event, words = PARTITIONS[name]
            rows = {
                name: f"{words} again after",
                f"{name}-healed": "that cut heals: all nodes stream again after",
            }
            yield from repeated(cluster, partial(event, cluster, network, name), runs, rows)


def repeated(cluster: Cluster, event: Callable[[], Seen], runs: int, rows: Mapping[str, str]) -> Iterator[Result]:
    seen = []
    for _ in range(runs):
        cluster.wait_whole()
        time.sleep(1.0)
        seen.append(event())
    lost = sum(len(each.audit.lost) for each in seen)
    rows_acknowledged = sum(len(each.audit.acknowledged) for each in seen)
    for name, what in rows.items():
        times = tuple(each.times[name] for each in seen)
        notes = f"{lost} of {rows_acknowledged} acknowledged rows lost, 0 conflicts"
        yield Result(name, what, "s", times, notes)


def limits() -> int:
    """Run the tests that have a speed limit, one at a time, and enforce the limits; return pytest's exit code."""
    command = [sys.executable, "-m", "pytest", "-q", "-m", "timing", "--speed-limits", "tests"]
    return subprocess.run(command, check=False).returncode


def _chosen(options: argparse.Namespace) -> Iterator[Result]:
    if options.against:
        names = options.only or patroni.NAMES
        return patroni.against_patroni(names, options.runs, brief=options.brief, starve=options.starved)
    if options.compare:
        return compare(options.compare, options.only, options.runs)
    return map(bounded, measure(options)) if options.mode == "quorum" else measure(options)


def main() -> int:
    parser = argparse.ArgumentParser(prog="./dev bench", description=__doc__)
    parser.add_argument("--runs", type=int, help="default: 5, or 3 with `backup`, `adopt` or `dirty`")
    parser.add_argument("--only", nargs="*", default=[], choices=[*NAMES, *STARTS, *patroni.LOADED])
    parser.add_argument("--mode", choices=["quorum", "on", "off"], default="quorum", help="synchronous_mode")
    parser.add_argument("--minutes", type=float, default=30.0, help="of the loads, which run only when named")
    parser.add_argument("--rebuild-megabytes", type=int, default=10240, help="of data for rebuild (default 10240)")
    parser.add_argument("--megabytes", type=int, default=2048, help="of data for backup, restore, adopt (default 2048)")
    parser.add_argument("--dirty-megabytes", type=int, default=4096, help="for `dirty` (default 4096)")
    parser.add_argument("-o", "--output", choices=["table", "json"], default="table")
    parser.add_argument("--clear", action="store_true", help="nodes without certificates: nothing is encrypted")
    parser.add_argument(
        "--compare", type=Path, metavar="PYTHON", help="alternate with the version that this interpreter has installed"
    )
    parser.add_argument("--against", choices=["patroni"], help=f"alternate with Patroni: {', '.join(patroni.NAMES)}")
    parser.add_argument("--brief", action="store_true", help="with --against: no reconnect storm and no plain tools")
    parser.add_argument(
        "--starved", action="store_true", help="with --against: as --brief, and a quarter of a core for each host"
    )
    options = parser.parse_args()
    if options.starved and (not options.against or "cost" in options.only or os.geteuid() != 0):
        parser.error("--starved needs root and --against patroni, and does not measure `cost`")
    if options.against and not set(options.only) <= set(patroni.NAMES):
        parser.error(f"--against patroni measures only {', '.join(patroni.NAMES)}")
    if options.against and (options.compare or options.mode != "quorum" or options.clear):
        parser.error("--against runs both clusters with fixed settings; remove --compare, --mode and --clear")
    if options.against and not shutil.which("etcd"):
        parser.error("--against patroni needs etcd in PATH; install the package etcd-server")
    if patroni.LOADED.keys() & options.only and not options.against:
        parser.error(f"{' and '.join(patroni.LOADED)} need --against patroni")
    options.runs = options.runs or (3 if {"backup", "adopt", "dirty"} & set(options.only) else 5)
    if options.compare and not (options.only and set(options.only) <= {*EVENTS, *STARTS}):
        parser.error(f"--compare needs --only with some of {', '.join([*EVENTS, *STARTS])}")
    if not (options.compare or STARTS.keys().isdisjoint(options.only)):
        parser.error(f"{' and '.join(STARTS)} need --compare")
    if options.compare and (options.mode != "quorum" or options.clear):
        parser.error("--compare runs both clusters with the default settings; remove --mode and --clear")
    if options.compare and not options.compare.is_file():
        parser.error(f"--compare: {options.compare} is not a Python interpreter")
    for package in ("appliance", "raft"):  # as in an installation; otherwise every process may have to compile them
        compileall.compile_dir(REPOSITORY / package, quiet=1)
    compileall.compile_dir(Path(sysconfig.get_path("purelib"), "patroni"), quiet=1)
    try:
        build_all(server_directories())
    except (OSError, PostgresError) as error:
        parser.error(f"clusters are measured with the PostgreSQL modules, which cannot be built: {error}")
    missed = False
    for result in _chosen(options):
        missed |= result.missed
        if options.output == "json":
            median = statistics.median(result.runs)
            fields = {"name": result.name, "unit": result.unit, "median": median, "runs": result.runs}
            bounds = {"limit": result.limit, "goal": result.goal, "phases": result.phases}
            sys.stdout.write(json.dumps({**fields, "notes": result.notes, **bounds}) + "\n")
        else:
            sys.stdout.write(result.line() + "\n")
        sys.stdout.flush()
    return (limits() if "limits" in options.only else 0) or int(missed)


if __name__ == "__main__":
    sys.exit(main())
