"""Numbered rows in the table `kept`."""

import itertools

_numbers = itertools.count(1)


def insert(primary):
    primary.order(f"INSERT INTO kept VALUES ({next(_numbers)})")


def rows(node):
    return [n for (n,) in node.order("SELECT n FROM kept ORDER BY n")]


def now(primary):
    return primary.order("SELECT clock_timestamp()::text")[0][0]


def expect_everywhere(cluster, expected):
    cluster.wait_until(lambda: all(rows(node) == expected for node in cluster.data()), 20, f"all have {expected}")
