"""The checker accepts strictly serializable histories and rejects each anomaly; the histories are written as EDN."""

from dataclasses import replace
from itertools import count
from random import Random

import pytest

from tests.chaos.history import Append, Read, Transaction, edn_lines
from tests.chaos.history_checks import Anomaly, anomalies
from tests.chaos.ledger import Outcome

OK, FAILED, UNKNOWN = Outcome.ACKNOWLEDGED, Outcome.FAILED, Outcome.UNKNOWN
X, Y = 0, 1


def run(*steps, during=(0, 9), outcome=OK):
    return Transaction(0, *during, outcome, steps)


def final(x=(), y=()):
    return run(Read(X, x), Read(Y, y), during=(100, 101))


def serial(seed, size):
    """Run transaction N at time N, and let its client's interval overlap those of its neighbors."""
    rng, values, lists, history = Random(seed), count(1), {}, []
    for now_s in range(size):
        changed, steps = {}, []
        for _ in range(rng.randint(1, 4)):
            key = now_s // 20 + rng.randrange(3)
            items = changed.get(key, lists.setdefault(key, ()))
            if rng.random() < 0.5:
                steps.append(Read(key, items))
            else:
                steps.append(Append(key, next(values)))
                changed[key] = (*items, steps[-1].value)
        outcome = rng.choices((OK, FAILED, UNKNOWN), (8, 1, 1))[0]
        if outcome is OK or (outcome is UNKNOWN and rng.random() < 0.5):
            lists |= changed
        begun_s, ended_s = now_s - rng.uniform(0, 5), now_s + rng.uniform(0, 5)
        if outcome is not OK:
            steps = [Read(step.key) if isinstance(step, Read) else step for step in steps]
            ended_s = rng.uniform(begun_s, ended_s)  # possibly before the commit
        history.append(run(*steps, during=(begun_s, ended_s), outcome=outcome))
    return [*history, run(*(Read(key, items) for key, items in lists.items()), during=(size + 5, size + 6))]


@pytest.mark.parametrize("seed", range(20))
def test_a_serial_execution_is_valid(seed):
    assert anomalies(serial(seed, 300)) == {}


def test_one_stale_read_is_found_in_a_long_history():
    *history, last = serial(0, 10_000)
    key = next(read.key for read in last.steps if read.values)
    stale = run(Read(key, ()), during=(5000, 5001))
    assert {kind: len(cases) for kind, cases in anomalies([*history, stale, last]).items()} == {Anomaly.STALE: 1}


@pytest.mark.parametrize("seed", range(20))
def test_a_transaction_that_is_moved_after_its_readers_is_found(seed):
    *history, last = serial(seed, 300)
    seen = {value for each in history for step in each.steps if isinstance(step, Read) for value in step.values or ()}
    writers = [n for n, each in enumerate(history[:250]) if getattr(each.steps[-1], "value", None) in seen]
    index = Random(seed).choice(writers)
    history[index] = replace(history[index], begun_s=304.1, ended_s=304.2)
    assert Anomaly.CYCLE in anomalies([*history, last])


FAULTS = {
    "lost": ([run(Append(X, 1)), final()], {Anomaly.LOST}),
    "half of an unknown transaction": ([run(Append(X, 1), Append(Y, 2), outcome=UNKNOWN), final((1,))], {Anomaly.LOST}),
    "failed and present": ([run(Append(X, 1), outcome=FAILED), final((1,))], {Anomaly.ABORTED}),
    "failed and read": (
        [run(Append(X, 1), outcome=FAILED), run(Read(X, (1,))), final()],
        {Anomaly.ABORTED, Anomaly.INCOMPATIBLE},
    ),
    "read and gone": ([run(Append(X, 1), outcome=UNKNOWN), run(Read(X, (1,))), final()], {Anomaly.INCOMPATIBLE}),
    "in another list": ([run(Append(X, 1)), final((1,), (1,))], {Anomaly.UNWRITTEN}),
    "duplicate": ([run(Append(X, 1)), final((1, 1))], {Anomaly.DUPLICATE}),
    "two orders": (
        [run(Append(X, 1)), run(Append(X, 2)), run(Read(X, (2, 1))), final((1, 2))],
        {Anomaly.INCOMPATIBLE},
    ),
    "own appends reversed": (
        [run(Append(X, 1), Append(X, 2)), run(Append(X, 3)), final((2, 1, 3))],
        {Anomaly.INCOMPATIBLE},
    ),
    "intermediate": ([run(Append(X, 1), Append(X, 2)), run(Read(X, (1,))), final((1, 2))], {Anomaly.INTERMEDIATE}),
    "own append missed": ([run(Append(X, 1), Read(X, ())), final((1,))], {Anomaly.INTERNAL}),
    "own append foreseen": ([run(Read(X, (1,)), Append(X, 1)), final((1,))], {Anomaly.INTERNAL}),
    "stale after an acknowledgement": (
        [run(Append(X, 1)), run(Read(X, ()), during=(10, 11)), final((1,))],
        {Anomaly.STALE},
    ),
    "stale after a read": (
        [run(Append(X, 1), outcome=UNKNOWN), run(Read(X, (1,))), run(Read(X, ()), during=(10, 11)), final((1,))],
        {Anomaly.STALE},
    ),
}


@pytest.mark.parametrize(("history", "expected"), FAULTS.values(), ids=FAULTS)
def test_a_planted_fault_is_found(history, expected):
    assert anomalies(history).keys() == expected


CYCLES = {
    "write cycle": (
        [run(Append(X, 1), Append(Y, 2)), run(Append(X, 3), Append(Y, 4)), final((1, 3), (4, 2))],
        ["ww", "ww"],
    ),
    "circular information flow": (
        [run(Append(X, 1), Read(Y, (2,))), run(Append(Y, 2), Read(X, (1,))), final((1,), (2,))],
        ["wr", "wr"],
    ),
    "read skew": (
        [run(Append(X, 1), Append(Y, 2)), run(Read(X, (1,)), Read(Y, ())), final((1,), (2,))],
        ["rw", "wr"],
    ),
    "write skew": (
        [run(Read(X, ()), Append(Y, 2)), run(Read(Y, ()), Append(X, 1)), final((1,), (2,))],
        ["rw", "rw"],
    ),
    "appends against real time": (
        [run(Append(X, 1)), run(Append(X, 2), during=(10, 11)), final((2, 1))],
        ["real time", "ww"],
    ),
    "read from the future": (
        [run(Read(X, (1,))), run(Append(X, 1), during=(10, 11), outcome=UNKNOWN), final((1,))],
        ["real time", "wr"],
    ),
    "serializable, but not strictly": (
        [
            run(Read(X, ()), Append(Y, 2)),
            run(Append(X, 1), during=(1, 2)),
            run(during=(3, 4)),
            run(Read(Y, ()), during=(5, 6)),
            final((1,), (2,)),
        ],
        ["real time", "rw", "rw"],
    ),
}


@pytest.mark.parametrize(("history", "edges"), CYCLES.values(), ids=CYCLES)
def test_a_planted_cycle_is_found_with_its_edges(history, edges):
    found = anomalies(history)
    assert found.keys() == {Anomaly.CYCLE}
    (text,) = found[Anomaly.CYCLE]
    assert sorted(part.rpartition(" -")[2] for part in text.split("->")[:-1]) == edges


def test_edn_has_an_invocation_and_a_completion_for_each_transaction():
    history = [
        Transaction(0, 1.0, 4.0, OK, (Append(7, 2), Read(7, (1, 2)), Read(8, ())), "a", server="n1"),
        Transaction(1, 2.0, 3.0, UNKNOWN, (Read(7),), "b"),
        Transaction(2, 5.0, 5.5, FAILED, (Append(7, 3),), "b"),
    ]
    assert "".join(edn_lines(history, first_index=10)).splitlines() == [
        (
            "{:index 10, :type :invoke, :process 0, :time 1000000000, :f :txn,"
            ' :value [[:append 7 2] [:r 7 nil] [:r 8 nil]], :client "a"}'
        ),
        '{:index 11, :type :invoke, :process 1, :time 2000000000, :f :txn, :value [[:r 7 nil]], :client "b"}',
        '{:index 12, :type :info, :process 1, :time 3000000000, :f :txn, :value [[:r 7 nil]], :client "b"}',
        (
            "{:index 13, :type :ok, :process 0, :time 4000000000, :f :txn,"
            ' :value [[:append 7 2] [:r 7 [1 2]] [:r 8 []]], :client "a", :node "n1"}'
        ),
        '{:index 14, :type :invoke, :process 2, :time 5000000000, :f :txn, :value [[:append 7 3]], :client "b"}',
        '{:index 15, :type :fail, :process 2, :time 5500000000, :f :txn, :value [[:append 7 3]], :client "b"}',
    ]
