"""A run: rounds of faults under clients that never stop, healing after each, and all checks after some of them."""

import itertools
import json
import math
import shutil
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from dataclasses import asdict, dataclass, field
from pathlib import Path
from random import Random

from appliance.cli.term.exits import Code
from tests.chaos.catalog import FUNCTIONS, GROUPS, select, usable
from tests.chaos.checks import CALM_S, OFF, Contents, Verdict, Window, check, longest_gap_s
from tests.chaos.clients import Clients, Lists, Role, appends, inserts, loads, reads, retried_inserts, transfers
from tests.chaos.faults import FAULTS, OPERATIONS, Fault
from tests.chaos.field import BEFORE, HEAL_LIMIT_S, SLOW_S, Field, keep_logs
from tests.chaos.history import Transaction, edn_lines
from tests.chaos.history_audit import HistoryTally, audit
from tests.chaos.history_clients import Workload, history_roles
from tests.chaos.holders import KINDS, holders
from tests.chaos.ledger import Kind, Operation, acknowledged, read
from tests.chaos.operations import ROUTINES
from tests.chaos.recoveries import FindingLog, Recovery
from tests.chaos.repository import BURST, BURST_SHARE, SHARES
from tests.chaos.restores import BackupTally, Restores, Segment
from tests.chaos.schedule import FaultKind, Round, Strike, once_each, rounds, with_extras, with_scenarios
from tests.chaos.state_checks import SessionTally, check_coverage, check_server_log
from tests.chaos.subscribers import subscribed
from tests.chaos.tables import Tables
from tests.chaos.tenants import routed, tenants
from tests.chaos.tolerance import HOST_LOSS, Claims, HostLoss
from tests.harness.cluster import Cluster
from tests.harness.installation import UNDER_TEST, Installation
from tests.harness.network import CLIENT
from tests.harness.node import Node
from tests.harness.router import Router

SEGMENT_ROUNDS = {"off": 1}
"""After so many, else 4, all is checked, and the clients begin with new tables. In mode off what is lost in one round
could hide in the next."""
WRITES_LIMIT_S = 30.0
SAME_LIMIT_S = 20.0
LOOK_S = 0.02
KEPT_SEGMENTS = 4
"""of each node's WAL, the last ones, when nodes differ or do not come together"""


class BrokenPromiseError(AssertionError):
    """A promise is broken."""


@dataclass(slots=True)
class Tally:
    """What a run has seen so far."""

    rounds: int = 0
    struck: Counter[str] = field(default_factory=Counter)
    outcomes: Counter[str] = field(default_factory=Counter)
    """of writes"""
    reads: int = 0
    lost: int = 0
    audited: bool = True
    """False: the run broke, and no primary could be asked what is there"""
    read_and_gone: int = 0
    shown_and_gone: int = 0
    cancelled: int = 0
    """writes for which the client sent a cancel request"""
    appointed: dict[int, str] = field(default_factory=dict)
    """by epoch: switchover, failover or a primary elected again, as the cluster's history names it"""
    node_restarts: int = 0
    gaps_s: list[float] = field(default_factory=list)
    """of each round the longest time without an acknowledged write"""
    healed_s: list[float] = field(default_factory=list)
    """of each round, from the end of its last fault until everything streamed"""
    recoveries: list[Recovery] = field(default_factory=list)
    """of each round"""
    can_lose: Claims = field(default_factory=Claims)
    backups: BackupTally = field(default_factory=BackupTally)
    subscribed: dict[str, int] = field(default_factory=dict)
    """by subscriber: the rows that it had at the end, all equal to the primary's"""
    sessions: SessionTally = field(default_factory=SessionTally)
    history: HistoryTally = field(default_factory=HistoryTally)

    def add(self, operations: list[Operation], windows: list[Window], verdict: Verdict) -> None:
        writes = [each for each in operations if each.kind is not Kind.READ]
        self.outcomes.update(each.outcome.value for each in writes)
        self.reads += len(acknowledged(operations)) - len(acknowledged(writes))
        self.lost += verdict.lost
        self.read_and_gone += verdict.read_and_gone
        self.shown_and_gone += verdict.shown_and_gone
        self.cancelled += sum(each.cancelled for each in writes)
        self.gaps_s += [round(longest_gap_s(operations, window), 3) for window in windows]


@dataclass(frozen=True, slots=True)
class Plan:
    seed: int
    nodes: int
    mode: str
    limit_s: float
    """no round begins later"""
    first_round: int = 0
    """of the schedule; those before are left out"""
    min_rounds: int = 1
    """so many rounds run even after `limit_s`; a run without any would prove nothing"""
    witness: bool = False
    """the last of the nodes is a witness"""
    machine_only: bool = False
    """only the faults and operations of `faults.py`"""
    only: tuple[str, ...] = ()
    """names of faults or groups to run instead of a random schedule: each once, and again in turn until `limit_s`"""
    backups: bool = False
    """take backups during the faults, and end with restores to random moments"""
    major: int = 0
    """of PostgreSQL; 0: the installed one"""
    subscribers: bool = False
    """one subscriber reads on the primary and one on a standby, and both must end with the primary's rows"""
    router: bool = False
    """further clients keep their own role, settings and session state behind a router"""
    history: Path | None = None
    """the file for the list-append history, in Elle's format"""
    installation: Installation = UNDER_TEST

    def chosen(self) -> list[FaultKind]:
        return select(self.only, self.mode, backups=self.backups)

    def schedule(self) -> Iterator[Round]:
        if self.only:
            kinds = itertools.cycle(self.chosen()) if self.limit_s else self.chosen()
            every = once_each(self.seed, kinds, HOST_LOSS)
        elif self.machine_only:
            every = self._random_rounds(list(OPERATIONS))
        else:
            random_rounds = self._random_rounds(GROUPS["operations"])
            every = with_scenarios(random_rounds, self.seed, GROUPS["scenarios"], HOST_LOSS, self.mode)
        return itertools.islice(every, self.first_round, None)

    def _random_rounds(self, operations: list[FaultKind]) -> Iterator[Round]:
        every = rounds(self.seed, usable(FAULTS, backups=self.backups), operations, self.mode)
        if not self.backups:
            return every
        return with_extras(with_extras(every, self.seed, SHARES), ~self.seed, {BURST: BURST_SHARE})


class Campaign:
    """Keeps ledger and schedule in a directory of its own, with everything's logs when a promise was broken."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.tally = Tally()
        self.directory = Path(tempfile.mkdtemp(prefix=f"chaos-{plan.seed}-", dir="/var/tmp"))
        self._windows: list[Window] = []
        self._tables = Tables("s0")
        self._struck: list[str] = []
        """in the current round"""
        self._routers: dict[str, Router] = {}
        """by host"""

    def run(self) -> str:
        """What was broken, in words; empty when nothing was."""
        plan = self.plan
        if plan.history is not None:
            plan.history.write_text("")
        try:
            with Field(
                plan.nodes,
                plan.mode,
                witness=plan.witness,
                foreign_clients=plan.subscribers or not plan.machine_only,
                backups=plan.backups,
                major=plan.major,
                installation=plan.installation,
            ) as field:
                try:
                    with (
                        FindingLog(field) as findings,
                        subscribed(field, self.tally.subscribed) if plan.subscribers else nullcontext(),
                        routed(field) if plan.router else nullcontext({}) as self._routers,
                    ):
                        restores = self._segments(field, findings)
                    if plan.router and (violations := list(self._check_pins(field))):
                        raise BrokenPromiseError("\n".join(violations))
                    # After the subscribers are compared, because a restore in place removes rows that they have.
                    if restores is not None and (violations := restores.verify(Random(f"restores {plan.seed}"))):
                        raise BrokenPromiseError("\n".join(violations))
                except Exception as error:
                    self._keep(field, _told(error))
                    raise
                finally:
                    self.tally.node_restarts = field.restarts
        except KeyboardInterrupt:
            shutil.rmtree(self.directory)
            raise
        except Exception as error:  # whatever it is, the run is no proof
            self._keep_last_words(_told(error))
            return _told(error)
        shutil.rmtree(self.directory)
        return ""

    def _segments(self, field: Field, findings: FindingLog) -> Restores | None:
        until_s = time.monotonic() + self.plan.limit_s
        schedule = self.plan.schedule()
        restores = Restores(field, self.tally.backups, self.directory, self._say) if self.plan.backups else None
        number = 0
        while not self._finished(until_s):
            segment = self._segment(field, Tables(f"s{number}"), schedule, until_s, findings)
            primary = field.wait_whole(HEAL_LIMIT_S)
            if restores is None:
                primary.sql(segment.tables.drop())
                shutil.rmtree(segment.ledger)
            else:
                restores.segments.append(segment)
            number += 1
        return restores

    def _finished(self, until_s: float) -> bool:
        plan = self.plan
        min_rounds = len(plan.chosen()) - plan.first_round if plan.only else plan.min_rounds
        return time.monotonic() > until_s and self.tally.rounds >= min_rounds

    def _segment(
        self, field: Field, tables: Tables, schedule: Iterator[Round], until_s: float, findings: FindingLog
    ) -> Segment:
        self._windows.clear()
        self._tables, ledger = tables, self.directory / tables.schema
        field.wait_whole(HEAL_LIMIT_S).sql(tables.make())
        clients = Clients(self._roles(field, tables), ledger, field.network.enter())
        workload = Workload(tables, Random(f"history {self.plan.seed} {tables.schema}"))
        recorders = Clients(history_roles(field, workload, self._routers), ledger / "history", field.network.enter())

        def history(primary: Node) -> list[Transaction]:
            return [*(each for client in recorders.clients for each in client.history), workload.final_read(primary)]

        try:
            with clients, recorders:
                self._wait_for_writes(field, clients)
                for _ in range(SEGMENT_ROUNDS.get(self.plan.mode, 4)):
                    self._round(field, next(schedule), clients, findings)
                    if self._finished(until_s):
                        break
            primary = field.wait_whole(HEAL_LIMIT_S)
        except Exception as error:
            self._check_broken(field, read(ledger), history, error)
            raise
        final = self._check(field, read(ledger), history(primary), primary)
        field.cluster.wait_until(
            lambda: tables.same(field.cluster.data()), SAME_LIMIT_S, "all nodes hold the same rows"
        )
        return Segment(tables, ledger, final)

    def _round(self, field: Field, round_: Round, clients: Clients, findings: FindingLog) -> None:
        if round_.staged:  # a command of the previous round may have ended after the cluster was last seen healthy
            field.wait_whole(HEAL_LIMIT_S)
        before = field.wait_until(lambda: field.cluster.primary().view(), HEAL_LIMIT_S, "the primary's node answers")
        field.config_version = before["config_version"]
        findings.take()
        self._struck.clear()
        begun_s, writes = time.monotonic(), clients.writes()
        self._note(f"round {round_.number}", **asdict(round_))
        if round_.staged:
            self._stage(field, round_, clients)
        else:
            self._strike(field, round_)
        field.heal()
        struck_s = time.monotonic()
        field.do_errands()
        ended_s = time.monotonic()
        primary = field.wait_whole(HEAL_LIMIT_S)
        whole_s = time.monotonic()
        history = primary.get("history")["history"]
        self.tally.appointed |= {entry["epoch"]: entry["change"] for entry in history}
        changes = tuple(entry["reason"] for entry in history if entry["epoch"] > before["epoch"])
        took_s = round(whole_s - struck_s, 3)
        self.tally.recoveries.append(
            Recovery(self.plan.seed, round_.number, tuple(self._struck), took_s, changes, findings.take())
        )
        self._wait_for_writes(field, clients)
        self._windows.append(Window(begun_s + round_.strikes[0].at_s, time.monotonic()))
        self._note("operators were told", answers=field.answers)
        if self.plan.only:
            self._expect_effect(round_, field.answers)
        field.answers.clear()
        self.tally.rounds += 1
        self.tally.healed_s.append(round(whole_s - ended_s, 3))
        what = ", ".join(f"{strike.kind} ({strike.target})" for strike in round_.strikes)
        self._say(
            f"round {round_.number}: {what}: faults lasted {ended_s - begun_s:.1f} s,"
            f" healthy {whole_s - ended_s:.1f} s later, primary {primary.name}, {clients.writes() - writes} writes"
        )
        for (code, _), words in field.lingering.items():
            self._say(f"    after {SLOW_S:g} s still {code}: {words}")

    def _strike(self, field: Field, round_: Round) -> None:
        """Begin and end each in its time; all are ended, whatever happens."""
        begun_s = time.monotonic()
        pending, lasting = list(round_.strikes), list[tuple[float, Iterator[None]]]()
        try:
            while pending or lasting:
                now_s = time.monotonic() - begun_s
                for strike in [each for each in pending if each.at_s <= now_s]:
                    pending.remove(strike)
                    lasting.append((strike.at_s + strike.hold_s, self._begin(field, strike, FUNCTIONS[strike.kind])))
                for entry in [each for each in lasting if each[0] <= now_s]:
                    lasting.remove(entry)
                    next(entry[1], None)
                field.tend()
                time.sleep(LOOK_S)
        finally:
            for _, rest in lasting:
                rest.close()

    def _stage(self, field: Field, round_: Round, clients: Clients) -> None:
        """Start and hold each strike in turn, then end them in reverse order."""
        promised_until_s = time.monotonic() - CALM_S if self.plan.mode == OFF else math.inf
        latent = round_.strikes[0].kind if len(round_.strikes) > 1 else ""
        loss = HostLoss(self.tally.can_lose, clients, self._tables, promised_until_s, latent)
        functions, lasting = FUNCTIONS | {HOST_LOSS.name: loss}, list[Iterator[None]]()
        try:
            for strike in round_.strikes:
                lasting.append(self._begin(field, strike, functions[strike.kind]))
                field.hold(strike.hold_s)
            while lasting:
                next(lasting.pop(), None)
        finally:
            for rest in reversed(lasting):
                rest.close()

    def _expect_effect(self, round_: Round, answers: list[dict[str, object]]) -> None:
        """Fail unless a fault that ran alone took effect and its commands succeeded."""
        kind = round_.strikes[0].kind
        assert len(self._struck) == len(round_.strikes), f"{kind} found nothing to strike; try another --seed"
        if kind in {each.name for each in ROUTINES}:
            assert all(answer["code"] == Code.DONE for answer in answers), f"{kind} failed: {answers}"

    def _begin(self, field: Field, strike: Strike, function: Fault) -> Iterator[None]:
        node = field.find(strike.target, strike.pick)
        running = function(field, node, strike.pick)
        struck = next(running, "nothing") is None
        self._note(f"{strike.kind} on {node.name}{'' if struck else ': there is none'}")
        self.tally.struck.update([strike.kind] if struck else [])
        self._struck += [f"{strike.kind} on {node.name}"] if struck else []
        return running

    def _check(self, field: Field, operations: list[Operation], history: list[Transaction], primary: Node) -> Contents:
        contents = self._tables.contents(primary)
        verdict = check(operations, contents, self._windows, self.plan.mode)
        self.tally.add(operations, self._windows, verdict)
        anomalies = audit(history, field.partitions, self.tally.history, self.plan.history)
        # Mode off promises no isolation across a failover, so its anomalies are only counted, as its losses are.
        violations = [*verdict.violations, *(anomalies if self.plan.mode != OFF else ())]
        if violations:
            (self.directory / self._tables.schema / "history" / "history.edn").write_text("".join(edn_lines(history)))
            raise BrokenPromiseError("\n".join(violations))
        return contents

    def _check_broken(
        self, field: Field, operations: list[Operation], history: Callable[[Node], list[Transaction]], error: Exception
    ) -> None:
        """A run that did not heal may have lost something besides."""
        begun_s = (
            self._windows[-1].ended_s if self._windows else min((each.begun_s for each in operations), default=0.0)
        )
        self._windows.append(Window(begun_s, time.monotonic()))
        try:
            primary = field.cluster.primary()
            self._check(field, operations, history(primary), primary)
        except BrokenPromiseError as broken:
            raise BrokenPromiseError(f"{_told(error)}\nand besides: {broken}") from error
        except Exception as unknown:
            self.tally.audited = False
            self._note("nobody could be asked what is there", why=_told(unknown))

    def _wait_for_writes(self, field: Field, clients: Clients) -> None:
        """Everybody who may write to any node: nobody stays locked out."""
        start = clients.by_client()

        def write() -> bool:
            more = {name: count - start[name] for name, count in clients.by_client().items()}
            return sum(more.values()) >= 20 and all(more[name] for name in more if not name.startswith("inside"))

        field.cluster.wait_until(write, WRITES_LIMIT_S, "all clients write")

    def _roles(self, field: Field, tables: Tables) -> list[Role]:
        """Clients on a host of their own that find the primary, and on each node's host one that knows only that."""
        everywhere, lists, outside = field.cluster.dsn(field.cluster.data()), Lists(), field.network.enter()
        rng = Random(self.plan.seed)
        roles = [
            Role("insert", everywhere, inserts(tables), 0.01, outside),
            Role("impatient", everywhere, retried_inserts(tables), 0.03, outside, impatient=True, limit_s=1.5),
            Role("load", everywhere, loads(tables), 1.0, outside),
            *(Role(f"bank-{i}", everywhere, transfers(tables, Random(rng.random())), 0.02, outside) for i in (1, 2)),
            *(Role(f"append-{i}", everywhere, appends(tables, lists), 0.02, outside) for i in (1, 2)),
        ]
        for node in field.cluster.data():
            inside, dsn = field.network.enter(node.name), field.cluster.dsn([node])
            # nearly always a standby, which refuses it
            roles.append(Role(f"inside-{node.name}", dsn, _mixed(tables, lists), 0.1, inside, again_s=1.0))
            roles.append(Role(f"reader-{node.name}", _any(dsn), reads(tables, lists), 0.2, inside))
        if self._routers:
            roles += tenants(self._routers[CLIENT], tables, lists, rng, self.tally.sessions)
            roles += holders(self._routers[CLIENT], tables, lists, self.tally.sessions)
        return roles

    def _check_pins(self, field: Field) -> Iterator[str]:
        yield from check_coverage(list(KINDS), self.tally.sessions.holders)
        if not self.tally.sessions.unnamed:
            yield "no unnamed statement was ever checked"
        for node in field.cluster:
            for log in (*node.directory.glob("postgres.log*"), *node.directory.glob(f"{BEFORE}*/postgres.log")):
                yield from check_server_log(node.name, log.read_text(errors="replace"))

    # What is kept

    def _note(self, what: str, **more: object) -> None:
        with (self.directory / "schedule.jsonl").open("a") as file:
            file.write(json.dumps({"at_s": round(time.monotonic(), 3), "what": what, **more}) + "\n")

    def _say(self, text: str) -> None:
        print(text, flush=True)

    def _keep_last_words(self, broken: str) -> None:
        """Of a cluster that did not come up or did not end, unless its logs were kept already."""
        if not (file := self.directory / "broken.txt").exists():
            texts = [f"{title}\n{text}" for title, text in Cluster.last_words]
            file.write_text("\n\n".join([broken, *texts]))

    def _keep(self, field: Field, broken: str) -> None:
        (self.directory / "broken.txt").write_text(f"{broken}\n\n{field.cluster.status()}\n")
        self._note("tables", digests=self._tables.differences(field.cluster.data()), answers=field.answers)
        if (foreign_log := field.cluster.directory / "foreign.log").exists():
            shutil.copy(foreign_log, self.directory)
        for host, router in self._routers.items():
            (self.directory / f"router-{host}.log").write_text(router.log())
        for log in field.cluster.directory.glob("on_*/postgres.log"):
            shutil.copy(log, self.directory / f"{log.parent.name}.log")
        if field.repository is not None:
            files = sorted(str(file.relative_to(field.repository)) for file in field.repository.glob("archive/**/*"))
            (self.directory / "archive.txt").write_text("\n".join(files))
        for node in field.cluster:
            keep_logs(node, self.directory / node.name)
            _keep_wal(node, self.directory / node.name)
            pids = ",".join(map(str, node.everything())) or "0"
            processes = subprocess.run(
                ["ps", "-o", "pid,ppid,stat,wchan:20,etime,args", "-p", pids], capture_output=True, check=False
            )
            (self.directory / node.name / "processes.txt").write_bytes(processes.stdout)


def _told(error: Exception) -> str:
    return f"{type(error).__name__}: {error}"


def _mixed(tables: Tables, lists: Lists) -> Iterator:
    kinds = (inserts(tables), appends(tables, lists))
    while True:
        yield from (next(kind) for kind in kinds)


def _any(dsn: str) -> str:
    return dsn.replace("target_session_attrs=read-write", "target_session_attrs=any")


def _keep_wal(node: Node, directory: Path) -> None:
    """Where histories part is at its end; and what the node had been before it was made anew."""
    wal = [file for file in (node.data_dir / "pg_wal").glob("*") if file.is_file()]
    segments = sorted((file for file in wal if len(file.name) == 24), key=lambda file: file.name[8:])
    histories = [file for file in wal if file.suffix == ".history"]
    for file in (node.data_dir / "global" / "pg_control", *histories, *segments[-KEPT_SEGMENTS:]):
        if file.exists():
            shutil.copy(file, directory / file.name)
    for before in node.directory.glob(f"{BEFORE}*"):
        shutil.copytree(before, directory / before.name)
