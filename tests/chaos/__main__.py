"""Random faults on real nodes with clients that write: `./dev chaos`, see docs/internals/reliability.md.

Each node has a host of its own, a network namespace, with a wall clock and a small disk; PostgreSQL is real. The seed
is the schedule of faults; the machine's timing does the rest. Needs root. Exit 1 when a promise was broken: then a
directory is named that has the ledger, the schedule and all logs.
"""

import argparse
import json
import sys
import time
from collections import Counter
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path

from tests.chaos import sites
from tests.chaos.campaign import Campaign, Plan
from tests.chaos.catalog import GROUPS, option_name, select
from tests.chaos.checks import percentiles
from tests.chaos.recoveries import describe, slow
from tests.chaos.repository import LEFT_OUT
from tests.chaos.total import recorded, table
from tests.harness.cluster import Cluster
from tests.harness.record import EVIDENCE, commit_of, record
from tests.suite.servers import MAJORS

SOURCES = ("appliance", "raft", "tests/chaos", "tests/harness")


def main() -> int:
    options = _parse()
    if options.total:
        print(table(recorded()))
        return 0
    if options.list:
        for group, kinds in GROUPS.items():
            print(group, *map(option_name, kinds), sep="\n  ")
        return 0
    if options.sites:
        return _two_sites(options)
    plan = Plan(
        options.seed,
        options.nodes,
        options.mode,
        60 * options.minutes,
        options.round,
        witness=options.witness,
        machine_only=options.machine_only,
        only=tuple(options.only),
        backups=options.backups,
        major=options.postgresql,
        subscribers=options.subscribers,
        router=options.router,
        history=options.history,
    )
    began_s, commit = time.monotonic(), commit_of(*SOURCES)
    layout = f"{plan.nodes - 1} data nodes and a witness" if plan.witness else f"{plan.nodes} nodes"
    print(f"seed {plan.seed}, {layout}, synchronous_mode {plan.mode}, {commit}", flush=True)
    for name, reason in LEFT_OUT.items() if plan.backups else ():
        print(f"with backups; left out: {name}, because {reason}", flush=True)
    campaign = Campaign(plan)
    broken = campaign.run()
    report = _report(campaign, commit, broken, time.monotonic() - began_s)
    for recovery in slow(campaign.tally.recoveries, campaign.tally.gaps_s):
        print(describe(recovery))
    print(_line(report))
    if broken:
        print(f"{broken}\nkept: {campaign.directory}")
    if options.record:
        record(report)
    return 1 if broken else 0


def _two_sites(options: argparse.Namespace) -> int:
    began_s, commit, tally, broken = time.monotonic(), commit_of(*SOURCES), sites.Tally(), ""
    print(f"seed {options.seed}, two sites and an arbiter, {commit}", flush=True)
    try:
        sites.run(options.seed, 60 * options.minutes, tally, options.round)
    except AssertionError as error:
        broken = str(error)
        print(broken, *(f"{title}\n{text}" for title, text in Cluster.last_words), sep="\n")
    at, took_s = datetime.now(UTC).isoformat(timespec="seconds"), round(time.monotonic() - began_s)
    verdict = {"verdict": "failed" if broken else "ok", "failed": broken[:500], **vars(tally)}
    report = {"kind": "site chaos", "at": at, "commit": commit, "seed": options.seed, "took_s": took_s, **verdict}
    print(json.dumps(report))
    if options.record:
        record(report)
    return 1 if broken else 0


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="./dev chaos", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, help="no round of faults begins later (default 10; 0 with --only)")
    parser.add_argument("--seed", type=int, default=time.time_ns() % 1_000_000, help="default: a new one")
    parser.add_argument("--round", type=int, default=0, metavar="N", help="begin with this round of the schedule")
    parser.add_argument("--nodes", type=int, choices=(3, 5), default=3)
    parser.add_argument("--witness", action="store_true", help="make the last of the nodes a witness")
    parser.add_argument("--backups", action="store_true", help="take backups, and verify restores to random moments")
    parser.add_argument("--subscribers", action="store_true", help="add subscribers on the primary and on a standby")
    parser.add_argument("--router", action="store_true", help="add routers, and clients with session state")
    parser.add_argument("--history", type=Path, metavar="FILE", help="write the list-append history in Elle's format")
    parser.add_argument("--postgresql", type=int, choices=MAJORS, default=0, help="default: the installed version")
    scope = parser.add_mutually_exclusive_group()
    scope.add_argument("--machine-only", action="store_true", help="use only the faults and operations of the gate")
    scope.add_argument(
        "--sites", action="store_true", help="use two linked sites and an arbiter, with their own faults"
    )
    scope.add_argument(
        "--only",
        nargs="+",
        default=[],
        metavar="NAME",
        help="run these faults or groups once each, and repeat them for --minutes",
    )
    parser.add_argument("--list", action="store_true", help="list the names for --only")
    parser.add_argument("--mode", choices=("quorum", "on", "off"), default="quorum", help="synchronous_mode")
    parser.add_argument("--record", action="store_true", help=f"append the verdict to {EVIDENCE}")
    parser.add_argument("--total", action="store_true", help="only add up what is recorded of the present sources")
    options = parser.parse_args()
    if options.minutes is None:
        options.minutes = 0.0 if options.only else 10.0
    try:
        chosen = select(options.only, options.mode, backups=options.backups)
    except ValueError as error:
        parser.error(str(error))
    if options.subscribers and (options.postgresql < 17 or options.mode == "off"):
        parser.error("--subscribers needs --postgresql 17 or newer and a synchronous mode, where rows must be equal")
    if options.sites and (options.router or options.history):
        parser.error("--router and --history cannot be combined with --sites")
    if chosen and options.round >= len(chosen):
        parser.error(f"--round must be below {len(chosen)}, the number of chosen faults")
    return options


def _report(campaign: Campaign, commit: str, broken: str, took_s: float) -> dict[str, object]:
    plan, tally = campaign.plan, campaign.tally
    return {
        "kind": "chaos",
        "at": datetime.now(UTC).isoformat(timespec="seconds"),
        "commit": commit,
        "seed": plan.seed,
        "nodes": plan.nodes,
        "witness": plan.witness,
        "schedule": list(plan.only) or ("machine" if plan.machine_only else "all"),
        "mode": plan.mode,
        "backups": plan.backups,
        "postgresql": plan.major or None,
        "subscribed_rows": tally.subscribed,
        "sessions": asdict(tally.sessions) if plan.router else None,
        "history": {
            "transactions": tally.history.transactions,
            "partitions_beside_old_primary": tally.history.partitions_beside_old_primary,
            "anomalies": dict(sorted(tally.history.anomalies.items())),
            "acknowledged": dict(sorted(tally.history.acknowledged.items())),
        },
        "took_s": round(took_s),
        "verdict": "failed" if broken else "ok",
        "failed": broken[:500],
        "rounds": tally.rounds,
        "faults": dict(sorted(tally.struck.items())),
        "writes": dict(sorted(tally.outcomes.items())),
        "reads": tally.reads,
        "lost": tally.lost if tally.audited else None,
        "read_and_gone": tally.read_and_gone,
        "shown_and_gone": tally.shown_and_gone,
        "cancelled": tally.cancelled,
        "appointments": dict(sorted(Counter(tally.appointed.values()).items())),
        "node_restarts": tally.node_restarts,
        "gaps_s": percentiles(tally.gaps_s),
        "rounds_gaps_s": tally.gaps_s,
        "healed_s": percentiles(tally.healed_s),
        "can_lose": {
            "held": tally.can_lose.held,
            "of_primary": tally.can_lose.of_primary,
            "under": dict(sorted(tally.can_lose.under.items())),
            "not_claimed": tally.can_lose.not_claimed,
        },
        "slow_recoveries": [asdict(each) for each in slow(tally.recoveries, tally.gaps_s)],
        "backups_taken": tally.backups.taken,
        "pushed_in_parallel": tally.backups.pushed_in_parallel,
        "archive_gaps": tally.backups.gaps,
        "restores_verified": tally.backups.restores_verified,
    }


def _line(report: dict[str, object]) -> str:
    keys = (
        "rounds",
        "faults",
        "writes",
        "lost",
        "history",
        "read_and_gone",
        "shown_and_gone",
        "cancelled",
        "appointments",
        "gaps_s",
        "healed_s",
        "can_lose",
        *(("backups_taken", "pushed_in_parallel", "archive_gaps", "restores_verified") if report["backups"] else ()),
        *(("subscribed_rows",) if report["subscribed_rows"] else ()),
        *(("sessions",) if report["sessions"] else ()),
        "commit",
    )
    return f"{report['verdict']}: " + ", ".join(f"{key} {report[key]}" for key in keys)


if __name__ == "__main__":
    sys.exit(main())
