"""The pinned clients and the refusals in `appliance status`."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from appliance.words import counted

_SHOWN = 3


def status_lines(view: Mapping[str, Any]) -> Iterator[str]:
    return client_lines(view["pooled_sessions"], _SHOWN)


def client_lines(lists: Mapping[str, Any], most: int) -> Iterator[str]:
    """Yield nothing while no client is pinned and none was refused."""
    if pinned := lists.get("pinned"):
        yield f"{counted(_total(pinned), 'client')} pinned:"
        yield from _group_lines(pinned, most)
    if refused := lists.get("refused"):
        yield f"{counted(_total(refused), 'statement')} refused since PostgreSQL started:"
        yield from _group_lines(refused, most)


def _total(groups: Sequence[Mapping[str, Any]]) -> int:
    return sum(group["count"] for group in groups)


def _group_lines(groups: Sequence[Mapping[str, Any]], most: int) -> Iterator[str]:
    for group in groups[:most]:
        owner = f"{group['role']} in {group['database']}" if group["role"] else "other roles or databases"
        yield f"  {group['count']} for {group['reason']}: {owner}"
    if others := groups[most:]:
        yield f"  {_total(others)} more; `-o json` lists them"
