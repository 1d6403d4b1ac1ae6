"""Decide which members have the right version of a page, or that this is unknown (R29). No I/O."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache

from appliance.cluster.integrity.values import DIFFERS, NEWEST_BUT_CONTESTED, OUTDATED, UNCONFIRMED
from appliance.features.integrity.messages import Relation
from appliance.features.integrity.pages import Page
from appliance.frozen import frozen

Kinds = tuple[tuple[str, str], ...]
"""Members, each with its kind of damage."""
_LACKING = ("zeroed", "missing")


@frozen
class Verdict:
    """The result of comparing one page. The rest of its file can still put `overruled` in doubt."""

    certain: Kinds = ()
    """the members with an invalid page, or without the file"""
    overruled: Kinds = ()
    sides: Kinds = ()
    """the result if the members differ, and none is overruled"""
    outvoted: tuple[str, ...] = ()
    """a majority contradicts these members, but cannot overrule them"""
    newest: tuple[str, ...] = ()
    contested: bool = False
    """another member has more than a zeroed page to set against `newest`"""

    def expected_lsn(self, member: str, lsn: int) -> int:
        """Return the member's `Baseline.sound_lsn`, given the LSN of the newest version."""
        return NEWEST_BUT_CONTESTED * self.contested if member in self.newest else lsn


Verdicts = Mapping[int, tuple[Verdict, int]]
"""By block, with the LSN of the newest version."""
_shared = lru_cache(256)(Verdict)
"""Saves memory: most pages of a damaged file have the same verdict."""


def judge(
    versions: Mapping[str, Page], horizons: Mapping[str, int], end_lsn: int, voters: int, leader: str
) -> tuple[Verdict, int]:
    """Compare the members in `horizons`. `end_lsn` is the end of the WAL after the pages were read."""
    readable = {name: versions[name] for name in horizons if versions[name].readable}
    changed_lsn = max((page.lsn for page in readable.values() if page.lsn <= end_lsn), default=0)
    settled = {name: page for name, page in readable.items() if changed_lsn <= horizons[name]}
    certain = tuple(
        (name, "invalid" if page.state == "invalid" else "missing")
        for name, page in versions.items()
        if page.state == "invalid" or (page.state == "no file" and 0 < changed_lsn <= horizons.get(name, 0))
    )
    groups: dict[str, list[str]] = {}
    for name, page in settled.items():
        groups.setdefault(page.digest, []).append(name)
    if len(groups) < 2:
        return _shared(certain), min((page.lsn for page in settled.values()), default=0)
    best = max(groups.values(), key=lambda names: max(settled[name].lsn for name in names))
    lsn, rivals = min(settled[name].lsn for name in best), {n: p for n, p in settled.items() if n not in best}
    tied = [name for name, page in rivals.items() if page.lsn >= lsn]
    votes = len(best) + sum(versions[name].state == "invalid" and versions[name].lsn == lsn for name in horizons)
    majority = next((names for names in groups.values() if 2 * len(names) > voters), [])
    minority = tuple(name for name in settled if majority and name not in majority)
    overruled: Kinds = ()
    if 2 * votes > voters and not tied and lsn <= end_lsn:
        overruled = tuple((n, "stale" if p.lsn else _LACKING[p.state == "missing"]) for n, p in rivals.items())
    elif all(settled[name].state == "missing" for name in majority):
        overruled = tuple((name, "surplus") for name in minority)
    as_leader = groups[settled[leader].digest] if leader in settled else []
    sides = tuple((name, UNCONFIRMED if name in as_leader else DIFFERS) for name in settled)
    contested = any(page.state != "zeroed" for page in rivals.values())
    return _shared(certain, overruled, sides, () if overruled else minority, (*best, *tied), contested), lsn


def settle(
    verdicts: Verdicts, relation: Relation, read: Callable[[str, Iterable[int]], Iterable[Page]], trusted: str = ""
) -> Iterator[tuple[str, int, str]]:
    """Yield each member, block and kind of damage in one file.

    `read` returns further pages of a member's file. No majority overrules a valid page of the `trusted` member.
    """
    members = {name for verdict, _ in verdicts.values() for name, _ in verdict.overruled}
    doubtful = {block for name in members for block in _doubtful(name, verdicts, relation, read)}
    doubtful |= {n for n, (each, _) in verdicts.items() if dict(each.overruled).get(trusted) in OUTDATED}
    for block, (verdict, _) in verdicts.items():
        compared = verdict.overruled if verdict.overruled and block not in doubtful else verdict.sides
        yield from ((name, block, kind) for name, kind in (*verdict.certain, *compared))


def _doubtful(
    member: str, verdicts: Verdicts, relation: Relation, read: Callable[[str, Iterable[int]], Iterable[Page]]
) -> Iterable[int]:
    """Return the blocks in which an overruled member may be right."""
    kinds = {block: kind for block, (each, _) in verdicts.items() for name, kind in each.overruled if name == member}
    missed_lsn = max((verdicts[block][1] for block, kind in kinds.items() if kind == "stale"), default=0)
    surplus = [block for block, kind in kinds.items() if kind == "surplus"]
    truncated = relation.shrinks and min(surplus, default=0) == relation.pages
    if any(member in verdict.outvoted for verdict, _ in verdicts.values()) or not all(
        truncated and verdicts[block][1] < missed_lsn for block in surplus
    ):
        return kinds
    lacking = [block for block, kind in kinds.items() if kind in _LACKING and relation.may_end_before(block)]
    if not lacking or missed_lsn:
        return ()
    if kinds.get(relation.pages - 1) == "missing":
        return ()
    # Every page beyond `relation.pages` was written after the last truncation.
    probes = filter(relation.may_end_before, (relation.pages, min(lacking) - 1, max(lacking) + 1))
    newest_lsn = max(verdicts[block][1] for block in lacking)
    return () if any(page.readable and 0 < page.lsn <= newest_lsn for page in read(member, probes)) else lacking


def source(versions: Mapping[str, Page], unsound: Iterable[str], end_lsn: int) -> str:
    """Return a member with the right version, or an empty string. `end_lsn` is past the end of the WAL."""
    sound = (name for name in sorted(versions.keys() - set(unsound)) if versions[name].readable and versions[name].lsn)
    if not (best := max(sound, key=lambda name: versions[name].lsn, default="")):
        return ""
    own, others = versions[best], [page for name, page in versions.items() if name != best]
    seconded = any(page.digest == own.digest or page.lsn == own.lsn for page in others)
    # Only a page that is destroyed beyond recognition is replaced from a single copy.
    doubtful = own.lsn > 1 and any(page.state == "no file" or 0 < page.lsn <= end_lsn for page in others)
    return "" if (doubtful and not seconded) or any(is_later(page, own, end_lsn) for page in others) else best


def is_later(page: Page, than: Page, end_lsn: int) -> bool:
    """Check whether a page, which may be invalid, shows a change that the other one lacks."""
    return than.lsn < page.lsn <= end_lsn and page.digest != than.digest


def may_empty(versions: Mapping[str, Page], named: str, block: int, relation: Relation, *, insists: bool) -> bool:
    """Check that a named source can be right to lack a page. An operator `insists` by naming the file too."""
    seconded = sum(page.readable and not page.lsn for page in versions.values()) > 1
    plausible = block >= relation.pages and (relation.shrinks or seconded)
    return versions[named].state == "missing" and (plausible or (insists and seconded))
