"""Other projects' test suites get the same results through a pooled port as on a direct connection."""

import pytest

from tests.applications.suites import differences
from tests.applications.suites.comparison import control, pooled
from tests.applications.suites.driver import Driver
from tests.applications.suites.regression import Regression
from tests.harness.commit_wait import as_root

pytestmark = pytest.mark.timeout(3600)
MOST_DIFFERENT_TESTS = 12


def test_postgresql(server, copies, rig, record_property):
    with as_root():
        suite = Regression(server)
    expected = control(suite, copies)
    outputs = [output for steps in expected.values() for _, output in steps]
    assert len(expected) + len(suite.left_out) > 232
    assert sum("ERROR:" in output for output in outputs) < sum(output.endswith(" row)\n") for output in outputs)

    causes = differences.explain(expected, pooled(suite, rig), differences.REGRESSION)
    record_property("equal", f"{len(expected) - len(causes)} of {len(expected)}")
    record_property("differences", causes)
    if server.major == 15:  # newer suites have more tests of the known differences
        assert len(causes) <= MOST_DIFFERENT_TESTS, causes


def test_psycopg(copies, rig, record_property):
    with as_root():
        suite = Driver()
    expected = control(suite, copies)
    assert list(expected.values()).count([["", "passed"]]) > 0.95 * len(expected) > 1500

    causes = differences.explain(expected, pooled(suite, rig), differences.DRIVER)
    record_property("equal", f"{len(expected) - len(causes)} of {len(expected)}")
    record_property("differences", causes)


@pytest.mark.parametrize(
    "found",
    [
        [["SELECT lastval();\n", "98\n"]],
        [["SELECT lastval();\n", "98\nDEBUG:  this client keeps its server connection while it listens\n"]],
        [["SELECT lastval();\n", "99\n"], ["SELECT 1;\n", "1\n"]],
        [],
    ],
    ids=["other value", "beside a known line", "longer", "cut short"],
)
def test_a_listed_test_may_differ_only_as_listed(found):
    expected = {"sequence": [["SELECT lastval();\n", "99\n"]]}
    with pytest.raises(AssertionError, match="1 unknown differences"):
        differences.explain(expected, {"sequence": found}, differences.REGRESSION)
