"""The screens and key bindings of `top`, which poll the nodes without blocking."""

import asyncio
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from typing import ClassVar, TypeVar

from textual.app import App, ComposeResult
from textual.binding import BindingType
from textual.containers import ScrollableContainer, VerticalScroll
from textual.screen import ModalScreen
from textual.widgets import Footer, Static

from appliance.background import in_background
from appliance.cli.client.api import Client, Document, connect
from appliance.cli.handlers import explain
from appliance.cli.handlers.check_table import check_lines, raise_if_refused
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.top.drawing import body, head, joined, text
from appliance.words import span

_OLD_S = 2.0
"""How long a response can be overdue before the screen is marked as stale."""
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


def _expect_terminal() -> None:
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise CommandError(Code.USAGE, "top needs a terminal: use `ssh -t`, or `appliance status --watch`")


def top(interval_s: float) -> int:
    _expect_terminal()
    follower = Poller(connect())
    app = Top(follower, follower.read("overview"), interval_s)
    app.run(mouse=False)  # keep the terminal's normal text selection
    return app.return_code or Code.DONE


def live_table(read: Callable[[], Sequence[str]], interval_s: float) -> int:
    _expect_terminal()
    app = LiveTable(read, interval_s)
    app.run(mouse=False)
    return app.return_code or Code.DONE


class LiveTable(App[None]):
    """Shows lines that are reloaded in the background. The first line stays in place, and the others scroll."""

    ENABLE_COMMAND_PALETTE = False
    CSS = "ScrollableContainer { scrollbar-size: 1 1; } ScrollableContainer > Static { width: auto; }"
    BINDINGS: ClassVar[list[BindingType]] = [("q,ctrl+c", "quit", "quit")]

    def __init__(self, read: Callable[[], Sequence[str]], interval_s: float) -> None:
        super().__init__()
        self._read, self._interval_s = read, interval_s
        self._head, self._body = Static("loading…"), Static()

    def compose(self) -> ComposeResult:
        yield self._head
        yield ScrollableContainer(self._body)
        yield Footer()

    def on_mount(self) -> None:
        self.run_worker(self._follow())

    async def _follow(self) -> None:
        while True:
            first, *others = await aside(self._read)
            self._head.update(text(first, "bold"))
            self._body.update(joined(map(text, others)))
            await asyncio.sleep(self._interval_s)


class Sheet(ModalScreen[None]):
    """A modal screen whose lines are loaded in the background."""

    BINDINGS: ClassVar[list[BindingType]] = [("escape,q", "dismiss", "back")]

    def __init__(self, lines: Callable[[], Iterable[str]]) -> None:
        super().__init__()
        self._lines = lines
        self._shown = Static()

    def compose(self) -> ComposeResult:
        yield VerticalScroll(self._shown)
        yield Footer()

    def on_mount(self) -> None:
        self.ask()

    def ask(self) -> None:
        self._shown.update("loading…")
        self.run_worker(self._show())

    async def _show(self) -> None:
        try:
            lines = await aside(lambda: list(self._lines()))
        except CommandError as error:
            lines = [str(error), *error.lines]
            self.answered(ok=False)
        else:
            self.answered(ok=True)
        self._shown.update(joined(map(text, lines)))

    def answered(self, *, ok: bool) -> None:
        """React to the result of loading. Subclasses override this."""


class Switchover(Sheet):
    """The switchover dialog. It can be confirmed only after the Raft leader has accepted a dry run."""

    BINDINGS: ClassVar[list[BindingType]] = [("y", "confirm", "switch over"), ("t", "target", "other target")]

    def __init__(self, client: Client, view: Document) -> None:
        super().__init__(self._request)
        self._client = client
        standby = view.get("standby")
        self._leader = standby["leader"] if standby else view["primary"] or ""
        self._effect = "Only the standby leader changes." if standby else "Writes are interrupted briefly."
        self._targets = ["", *(member["name"] for member in view["members"] if member["source"])]
        self._dry_run = True
        self._passed: bool | None = None
        """None while waiting for a response."""

    def _request(self) -> list[str]:
        change = {"from": self._leader, "to": self._targets[0]}
        what = f"switchover from {self._leader} to {change['to'] or 'the best candidate'}"
        answer = self._client.change("/api/v1/switchovers", change, dry_run=self._dry_run)
        raise_if_refused(what, answer)
        checks = check_lines(answer.body.get("checks", []))
        return [f"{what}? {self._effect}", answer.text("message"), "", *checks]

    def answered(self, *, ok: bool) -> None:
        self._passed = ok
        self.refresh_bindings()
        if ok and not self._dry_run:
            self.dismiss()

    def check_action(self, action: str, _parameters: tuple[object, ...]) -> bool:
        answered = self._passed is not None
        # After confirmation, keep the dialog open until the response arrives, because it may be a refusal.
        allowed = {"confirm": self._passed is True, "target": answered, "dismiss": answered or self._dry_run}
        return allowed.get(action, True)

    def action_target(self) -> None:
        self._targets.append(self._targets.pop(0))
        self._dry_run, self._passed = True, None
        self.ask()

    def action_confirm(self) -> None:
        self._dry_run, self._passed = False, None
        self.ask()


class Top(App[None]):
    ENABLE_COMMAND_PALETTE = False
    CSS = "VerticalScroll { scrollbar-size-vertical: 1; } Sheet { background: $background; } .old { text-style: dim; }"
    BINDINGS: ClassVar[list[BindingType]] = [
        ("s", "switchover", "switchover"),
        ("e", "explain", "explain"),
        ("c", "connect", "connect"),
        ("q,ctrl+c", "quit", "quit"),
    ]

    def __init__(self, follower: Poller, view: Document, interval_s: float) -> None:
        super().__init__()
        self._follower = follower
        self._interval_s = interval_s
        self._view, self._received_s, self._error = view, time.monotonic(), ""
        self._head, self._body = Static(), Static()

    def compose(self) -> ComposeResult:
        yield self._head
        yield VerticalScroll(self._body)
        yield Footer()

    def on_mount(self) -> None:
        self.run_worker(self._follow())

    async def _follow(self) -> None:
        while True:
            self._draw()
            await asyncio.sleep(self._interval_s)
            ageing = self.set_interval(1.0, self._draw)
            try:
                self._view = await aside(lambda: self._follower.read("overview"))
                self._received_s, self._error = time.monotonic(), ""
            except CommandError as error:
                self._error = str(error)
            ageing.stop()

    def _draw(self) -> None:
        view, age_s = self._view, time.monotonic() - self._received_s
        if self._error or age_s > self._interval_s + _OLD_S:
            notice = f"Showing the state that {view['node']} reported {span(age_s)} ago."
            summary = self._error or "looking for a reachable member"
            view = {**view, "verdict": "stale", "summary": summary, "notice": notice}
        self._head.update(joined(head(view)))
        self._body.update(joined(body(view, self.size.width - 1)))
        self._body.set_class(view["verdict"] == "stale", "old")

    def action_switchover(self) -> None:
        self.push_screen(Switchover(self._follower.client, self._view))

    def action_explain(self) -> None:
        self.push_screen(Sheet(lambda: explain.screen(self._follower.read("explain"))))

    def action_connect(self) -> None:
        self.push_screen(Sheet(lambda: (line for pair in self._view["connections"].items() for line in (*pair, ""))))
