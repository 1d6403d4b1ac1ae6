"""Poll the nodes for `top` without blocking the screen."""

import asyncio
from collections.abc import Callable
from typing import TypeVar

from appliance.background import in_background
from appliance.cli.client.api import Client, Document

T = TypeVar("T")


class Poller:
    """Reads from the configured nodes, and falls back to the other members that they report."""

    def __init__(self, named: Client) -> None:
        self._named = named.endpoints
        self._readers = named

    @property
    def client(self) -> Client:
        """Return a client for changes. Configured endpoints come first, because the Unix socket needs no token."""
        return Client(list(dict.fromkeys([*self._named, *self._readers.endpoints])))

    def read(self, what: str) -> Document:
        """Read from the node that answered last, so that a hung node causes only one timeout. Raise CommandError."""
        answer = self._readers.best(f"/api/v1/{what}")
        view: Document = answer.body
        if "members" in view:
            first = self._named[0]
            members = (first.other_member(member["url"]) for member in view["members"])
            self._readers = Client(list(dict.fromkeys([answer.endpoint, *self._named, *members])))
        return view


async def aside(work: Callable[[], T]) -> T:
    """Run `work` in a thread like `asyncio.to_thread`, but do not delay quitting if a node hangs."""
    return await asyncio.wrap_future(in_background(work))
