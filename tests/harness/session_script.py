"""Draw interleaved sessions as protocol messages. See session_judge.py.

One thread runs all clients, so no step may wait for another client. The script therefore migrates only while no
transaction is open, and switches only while no client has a reason to keep its server connection.
"""

from collections import deque
from dataclasses import dataclass
from itertools import count, pairwise
from random import Random

from tests.harness import session_statements as sql
from tests.harness import wire
from tests.harness.session_statements import Statement

_NO_STATEMENT = Statement("")
CLIENTS = 6
HOLDERS = 3
"""At most this many clients have a transaction or lasting state, so that the others share server connections."""


@dataclass(frozen=True)
class Request:
    action: str
    """Query, Parse, Describe statement, Bind, Describe portal, Execute, Close statement, Close portal, Flush or Sync"""
    message: wire.Message
    statement: Statement = _NO_STATEMENT
    name: str = ""
    """Of the prepared statement."""
    portal: str = ""
    results: int = wire.TEXT
    use: int = 0
    """The requests that run a statement once have the same number."""

    def __str__(self):
        words = [self.action]
        if self.action in {"Parse", "Describe statement", "Bind", "Close statement"}:
            words.append(repr(self.name))
        if self.action in {"Bind", "Describe portal", "Execute", "Close portal"}:
            words.append(f"portal {self.portal!r}")
        if self.action in {"Query", "Parse", "Bind"}:
            words.append(self.statement.text[:130])
        if self.action == "Bind" and self.statement.values:
            words.append(repr(self.statement.values)[:40])
        return " ".join(words)


SYNC, FLUSH = Request("Sync", wire.SYNC), Request("Flush", wire.FLUSH)


@dataclass(frozen=True)
class Step:
    client: int | None
    action: str
    """A client's connect, send or close; otherwise migrate or switch."""
    text: str = ""
    """The options of a connection, or the SQL of a migration."""
    requests: tuple[Request, ...] = ()
    """They are sent in one write. The last is a Query, a Sync or a Flush."""


class _Session:
    """Plans one client's steps, an episode at a time."""

    def __init__(self, client, dice, numbers):
        self._client, self._dice, self._numbers = client, dice, numbers
        self._episodes_left = dice.randrange(1, 16)
        self._cached_values = {name: dice.choice(values) for name, values in sql.CACHED_VALUES.items()}
        self._names = {}
        self._named_share = dice.choice((0, 0, 0.55))
        """A client with a named statement is pinned, so most use none."""
        self._unnamed = None
        """The text and the types of the unnamed statement, if they are certain."""
        self._may_hold = False
        self._steps = deque()
        self._in_block = False
        self._lasting = []
        self._episode_has_block = False
        self._awaits_sync = False

    @property
    def may_be_in_transaction(self):
        return self._in_block or self._awaits_sync or (self._episode_has_block and bool(self._steps))

    @property
    def may_hold_server(self):
        return bool(self._in_block or self._lasting or (self._may_hold and self._steps))

    def next_step(self, *, has_room):
        """`has_room` allows a client that holds no server connection to keep one."""
        if not self._steps:
            self._may_hold = has_room or self.may_hold_server
            self._episode_has_block = self._in_block
            self._plan()
        step = self._steps.popleft()
        self._awaits_sync = step.requests[-1:] == (FLUSH,)
        return step

    def _plan(self):
        self._episodes_left -= 1
        if self._episodes_left < 0:
            self._leave()
            return
        episodes = {self._ordinary: 12, self._repeat: 2, self._use_cache: 3}
        if self._may_hold or self._named_share:
            episodes |= {self._describe_early: 2}
        if self._in_block:
            episodes |= {self._end_block: 8, self._savepoint: 4}
        else:
            episodes |= {self._discard: 0.5}
        if self._may_hold:
            episodes |= {self._take: 2}
        if self._may_hold and not self._in_block:
            episodes |= {self._begin: 4, self._stage: 3}
        if self._lasting:
            episodes |= {self._use_lasting: 8}
        if self._lasting and not self._in_block:
            episodes |= {self._release: 8}
        (episode,) = self._dice.choices(list(episodes), list(episodes.values()))
        episode()

    def _leave(self):
        """The client may leave while it is pinned or in a transaction."""
        self._query(sql.ALL_SETTINGS)
        self._steps.append(Step(self._client, "close"))

    def _ordinary(self):
        statements = [sql.ordinary(self._dice) for _ in range(self._dice.choice((1, 1, 1, 2, 3)))]
        if len(statements) == 1 or any(each.is_compound for each in statements):
            self._run(statements[0], must_run=False)
            return
        requests = [request for each in statements for request in self._extended(each)]
        self._unnamed = None  # an error skips the later Parse messages
        self._send(requests, syncs_anywhere=True)

    def _repeat(self):
        statement = sql.ordinary(self._dice)
        for _ in range(self._dice.randrange(2, 4)):
            self._run(statement, must_run=False)

    def _describe_early(self):
        """Leave time for a migration between a statement's description and its executions."""
        statement = sql.on_migrated_table(self._dice)
        is_named = not self._may_hold or self._dice.random() < self._named_share
        requests = self._extended(statement, is_named=is_named, describes=True)
        bind_at = [request.action for request in requests].index("Bind")
        self._write([*requests[:bind_at], SYNC])
        self._send(requests[bind_at:])
        self._send(self._extended(statement, is_named=is_named))

    def _use_cache(self):
        """Use one value for the whole session, because a direct connection would keep the first one."""
        name = self._dice.choice(list(sql.CACHING_CALLS))
        call = Statement(self._dice.choice(sql.CACHING_CALLS[name]))
        assignment = f"{name} = '{self._cached_values[name]}'"
        scope = self._dice.choice(("session", "batch", "block"))
        if scope == "block" and self._may_hold and not self._in_block:
            self._in_own_block(Statement(f"SET LOCAL {assignment}"), call)
        elif scope == "session":
            self._run(Statement(f"SET {assignment}"))
            self._run(call)
        else:
            value = self._cached_values[name]
            spelled = f'"{value}"' if name == "search_path" else value
            assign = Statement("SELECT set_config($1, $2, true)", (name, spelled))
            self._write([*self._extended(assign), *self._extended(call), SYNC])
            self._unnamed = None

    def _begin(self):
        self._run(Statement("BEGIN"))
        self._in_block = self._episode_has_block = True

    def _end_block(self):
        self._run(Statement(self._dice.choice(("COMMIT", "COMMIT", "ROLLBACK"))))
        self._in_block = False

    def _in_own_block(self, *statements):
        self._begin()
        for statement in statements:
            self._run(statement)
        self._end_block()

    def _savepoint(self):
        self._run(Statement(self._dice.choice(("SAVEPOINT s", "SAVEPOINT s", "ROLLBACK TO s", "RELEASE s"))))

    def _stage(self):
        self._in_own_block(*sql.staging(self._dice))

    def _take(self):
        state = sql.lasting_state(self._dice, next(self._numbers))
        self._lasting.append(state)
        self._run(Statement(state.take))

    def _use_lasting(self):
        self._run(Statement(self._dice.choice(self._dice.choice(self._lasting).uses)))

    def _release(self):
        self._run(Statement(self._lasting.pop(self._dice.randrange(len(self._lasting))).release))

    def _discard(self):
        self._run(Statement("DISCARD ALL"))
        self._names.clear()
        self._lasting.clear()

    def _run(self, statement, *, must_run=True):
        """With `must_run`, only an error of the statement itself keeps it from running."""
        if statement.is_compound or (not statement.values and self._dice.random() < 0.3):
            self._query(statement)
        elif must_run:
            self._unnamed = None
            self._send(self._extended(statement, closes=False))
        else:
            self._send(self._extended(statement), syncs_anywhere=True)

    def _query(self, statement):
        self._unnamed = None
        self._write([Request("Query", wire.query(statement.text), statement)])

    def _extended(self, statement, *, is_named=None, describes=None, closes=True):
        """Return the requests that run a statement once, without Flush and Sync."""
        dice, use, key = self._dice, next(self._numbers), (statement.text, statement.types)
        if is_named is None:
            is_named = dice.random() < self._named_share
        if describes is None:
            describes = dice.random() < 0.3
        if is_named:
            parses = key not in self._names or dice.random() < 0.2
            if parses:
                self._names[key] = f"s{use}"
            name = self._names[key]
        else:
            parses = key != self._unnamed or dice.random() < 0.5
            self._unnamed, name = key, ""
        portal = dice.choice(("", "", f"p{use}"))
        results = dice.choice((wire.TEXT, wire.TEXT, wire.BINARY))

        messages = []
        if parses:
            messages.append(("Parse", wire.parse(statement.text, name, statement.types)))
        if describes:
            messages.append(("Describe statement", wire.describe_statement(name)))
        messages.append(("Bind", wire.bind(*statement.values, statement=name, portal=portal, results=results)))
        if dice.random() < 0.4:
            messages.append(("Describe portal", wire.describe_portal(portal)))
        limits = dice.choice(((0,), (0,), (1, 0), (2, 2, 2), (3,))) if statement.text.startswith("SELECT") else (0,)
        messages += [("Execute", wire.execute(portal, limit)) for limit in limits]
        if closes and dice.random() < 0.2:
            messages.append(("Close portal", wire.close_portal(portal)))
        if closes and dice.random() < 0.1:
            messages.append(("Close statement", wire.close_statement(name)))
            if is_named:
                del self._names[key]
            else:
                self._unnamed = None
        return [Request(action, message, statement, name, portal, results, use) for action, message in messages]

    def _send(self, requests, *, syncs_anywhere=False):
        """Put Flush and Sync between the requests, and let other clients run after some of them."""
        batch = []
        for request, following in pairwise(requests):
            batch.append(request)
            has_portal = following.use == request.use and following.action not in {"Describe statement", "Bind"}
            # Outside a transaction block, a Sync closes the portal, and its next use is an error.
            if has_portal and self._in_block and not request.portal:
                sync_chance = 0  # PostgreSQL itself crashes if Execute finds the portal of a failed simple query
            elif not has_portal or (self._in_block and syncs_anywhere):
                sync_chance = 0.3
            else:
                sync_chance = 0.03 if syncs_anywhere else 0
            if self._dice.random() < sync_chance:
                batch.append(SYNC)
            elif self._dice.random() < 0.1:
                batch.append(FLUSH)
            if batch[-1] is not request and self._may_hold and self._dice.random() < 0.8:
                self._write(batch)
                batch = []
        self._write([*batch, requests[-1], SYNC])

    def _write(self, requests):
        self._steps.append(Step(self._client, "send", requests=tuple(requests)))


def _options(dice, names):
    chosen = (name for name in names if dice.random() < 0.15)
    return " ".join(f"-c {name}={dice.choice(sql.STARTUP[name])}" for name in chosen)


def script(seed, sessions, *, switches=0, startup=tuple(sql.STARTUP)):
    """Return the steps of this many sessions, with switches at moments when no client holds a server connection."""
    dice, numbers, connected = Random(seed), count(1), {}
    steps = [Step(None, "migrate", sql.migration(dice))]
    switch_at = sorted(dice.sample(range(1, sessions), switches))
    clients = iter(range(sessions))
    while True:
        while len(connected) < CLIENTS and (client := next(clients, None)) is not None:
            connected[client] = _Session(client, dice, numbers)
            steps.append(Step(client, "connect", _options(dice, startup)))
        if not connected:
            return steps + [Step(None, "switch") for _ in switch_at]
        holders = sum(each.may_hold_server for each in connected.values())
        switch_is_due = bool(switch_at) and switch_at[0] <= max(connected)
        if switch_is_due and not holders:
            switch_at.pop(0)
            steps.append(Step(None, "switch"))
        if not any(each.may_be_in_transaction for each in connected.values()) and dice.random() < 0.06:
            steps.append(Step(None, "migrate", sql.migration(dice)))
        client = dice.choice(list(connected))
        steps.append(connected[client].next_step(has_room=holders < HOLDERS and not switch_is_due))
        if steps[-1].action == "close":
            del connected[client]
