"""R31 as a model, independent of the product's code: a verified rollback has exactly the primary's commits."""

from typing import NamedTuple

import pytest

from tests.model.sites import search

RULES = (
    "schema changes are marked",
    "the fork is checked",
    "no writer is left",
    "the slot confirms",
    "the WAL is audited",
    "refreshed views are copied",
    "ambiguous tables are copied",
    "a view's version is read first",
)


class World(NamedTuple):
    commits: tuple = ()
    applied: tuple = ()
    position: int = 0
    """how many commits the kept member has passed"""
    writing: bool = False
    began: int = 0
    phase: str = "serving"
    marker: int = 0
    written_late: bool = False
    view: int = 0
    """the refreshes that the kept member's materialized view reflects"""
    known: int = 0
    """the same, as the primary has noted it"""
    copying: bool = False
    wrong_row: bool = False


class Rollback:
    start = World()

    def __init__(self, without=""):
        self._rules = set(RULES) - {without}

    def fault(self, world):
        kept, wanted = (
            (world.applied, world.view, world.wrong_row),
            (world.commits, world.commits.count("refresh"), False),
        )
        return "the data differ" if world.phase == "lossless" and kept != wanted else ""

    def steps(self, world):
        if world.phase in {"lossless", "refused"}:
            return
        if world.began < 3 and not world.writing:  # a local session ignores the gate
            yield "writes", world._replace(writing=True, began=world.began + 1, written_late=world.phase != "serving")
        for commit in (world.began, "ddl", "refresh", "ambiguous") if world.writing else ():
            yield "commits", world._replace(writing=False, commits=(*world.commits, commit))
        for commit in world.commits[world.position :][:1]:
            yield (
                "applies",
                world._replace(
                    position=world.position + 1,
                    applied=world.applied + (commit,) * (commit != "ddl"),
                    wrong_row=world.wrong_row or commit == "ambiguous",
                ),
            )
        yield from self._copies(world)
        if world.phase == "serving":
            lost = world._replace(commits=world.commits[:-1], writing=False, known=-1, copying=False)
            yield "fails over", self._next(lost, "serving", "the fork is checked", world.position <= len(lost.commits))
            yield (
                "closes",
                self._next(world._replace(marker=len(world.commits)), "closed", "no writer is left", not world.writing),
            )
        for phase, following, rule, holds in (
            ("closed", "confirmed", "the slot confirms", world.position >= world.marker),
            ("copied", "verified", "schema changes are marked", "ddl" not in world.commits),
            ("verified", "lossless", "the WAL is audited", not world.written_late),
        ):
            if world.phase == phase:
                yield following, self._next(world, following, rule, holds)

    def _copies(self, world):
        version = world.commits.count("refresh")
        if world.copying:
            known = world.view if "a view's version is read first" in self._rules else version
            yield "notes the version", world._replace(copying=False, known=known)
            return
        if world.known != version:
            yield "copies the view", world._replace(copying=True, view=version)
        if world.phase == "confirmed" and (world.known == version or "refreshed views are copied" not in self._rules):
            wrong_row = world.wrong_row and "ambiguous tables are copied" not in self._rules
            yield "copies the tables", world._replace(phase="copied", wrong_row=wrong_row)

    def _next(self, world, phase, rule, holds):
        return world._replace(phase=phase if holds or rule not in self._rules else "refused")


@pytest.mark.gate("R31")
def test_a_verified_rollback_has_every_commit_and_no_other():
    found = search(Rollback())
    assert (found.fault, found.complete) == ("", True), found


@pytest.mark.parametrize("rule", RULES)
def test_a_rule_that_is_left_out_is_noticed(rule):
    assert search(Rollback(without=rule)).fault
