"""Run random interleaved sessions through a port, repeat each on a direct connection, and compare every reply.

A reply may differ in one way: the port gives a clear error. The direct session is then repeated with a failure at the
same message, and must agree from there on.
"""

from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass, field

from tests.harness import wire
from tests.harness.session_script import CLIENTS, Step, script
from tests.harness.session_statements import SCHEMA
from tests.harness.wire import Wire

__all__ = ["POOL_SIZE", "SCHEMA", "judge", "script"]

POOL_SIZE = CLIENTS + 1
"""No step waits for another client, even if all are pinned. PgBouncer still reuses the last connection first."""
_PERMANENT_PINS = {b"prepare", b"setting", b"hidden_state"}
"""The module cannot always see the end of this state. Any other pin must have ended before the script switches."""
_LAST_REPLY = {"Q": "Z", "S": "Z", "P": "1EZ", "B": "2EZ", "C": "3EZ", "D": "TnEZ", "E": "CIsEZ"}
_BEFORE_THE_PORTAL = {"exec_bind_message", "FetchPreparedStatement"}
_READ_ONLY = "25006"


@dataclass(frozen=True)
class _Reply:
    """The server's messages for one request. It has none for a Flush, and for a request that follows an error."""

    contents: tuple = ()
    error: dict | None = field(default=None, compare=False)

    def content(self, kind):
        return next((content for each, content in self.contents if each == kind), None)


class _Client:
    def __init__(self, dsn, options):
        self.wire = Wire(dsn, options=options)
        self._skips_until_sync = False

    @property
    def is_pinned_permanently(self):
        return self.wire.parameters.get("appliance.pinned") in _PERMANENT_PINS

    def exchange(self, messages):
        self.wire.send(*messages)
        return [self._reply(message) for message in messages]

    def _reply(self, message):
        if message == wire.SYNC:
            self._skips_until_sync = False
        if message == wire.FLUSH or self._skips_until_sync:
            return _Reply()
        answer = self.wire.read(until=_LAST_REPLY[message.kind])
        is_fatal = answer.error is not None and answer.error["S"] == "FATAL"
        if is_fatal or self.wire.is_closed:
            raise ConnectionError(f"the connection was closed: {answer.error}")
        self._skips_until_sync = answer.kinds.endswith("E")
        compared = (each for each in answer if each.kind not in "SN")  # a pin is such a message
        return _Reply(tuple((each.kind, self._content(each)) for each in compared), answer.error)

    def _content(self, message):
        match message.kind:
            case "E":
                return wire.fields(message)["C"]
            case "T":
                return wire.columns(message)
            case "t":
                return wire.parameter_types(message)
            case "A":
                return message.body[4:]  # without the sender's process ID
            case "Z":
                return message.body, [self.wire.parameters[name] for name in wire.REPORTED]
        return message.body


def _migrate(connection, step):
    error = connection.query(step.text).error
    assert error is None or error["C"] == _READ_ONLY, error


def _history(steps, client, found, changes=None, last=None):
    """Describe what a client has sent and received, up to the step `last`."""
    lines = []
    for number, step in enumerate(steps[: None if last is None else last + 1]):
        if step.client == client and step.action == "connect":
            lines.clear()
        if step.client in {client, None}:
            lines.append(f"{number}: {step.action} {step.text[:150]}")
        for index, request in enumerate(step.requests if step.client == client else ()):
            reply = found.get((number, index), _Reply())
            received = reply.error["M"] if reply.error else "".join(kind for kind, _ in reply.contents)
            lines.append(f"    {request} -> {received} {(changes or {}).get((number, index), '')}")
    return "\n".join(lines)


def _may_end(client, error, steps):
    """Return whether the manual lets a switch disconnect the client of the last step."""
    own = (request for step in steps if step.client == steps[-1].client for request in step.requests)
    if "lowered synchronous_commit" in str(error):
        return any("synchronous_commit" in request.statement.text for request in own)
    return isinstance(error, ConnectionError) and client.is_pinned_permanently


def _run_on_port(steps, dsn, switch):
    """Return the replies by the positions of their requests, and the steps of clients that the port had ended."""
    clients, found, left_out = {}, {}, set()
    switched, ended = set(), set()
    with ExitStack() as stack:
        migrator = stack.enter_context(Wire(dsn))
        for number, step in enumerate(steps):
            if step.client in ended:
                left_out.add(number)
            elif step.action == "connect":
                clients[step.client] = _Client(dsn, step.text)
                stack.enter_context(clients[step.client].wire)
            elif step.action == "close":
                clients.pop(step.client).wire.close()
            elif step.action == "switch":
                switch()
                switched.update(clients)
            elif step.action == "migrate":
                _migrate(migrator, step)
            else:
                client = clients[step.client]
                try:
                    replies = client.exchange([request.message for request in step.requests])
                except OSError as error:
                    if step.client in switched and _may_end(client, error, steps[: number + 1]):
                        client.wire.close()
                        ended.add(step.client)
                        left_out.add(number)
                        continue
                    raise AssertionError(f"{_history(steps, step.client, found, last=number)}\n{error!r}") from error
                found |= {(number, index): reply for index, reply in enumerate(replies)}
    return found, left_out


def _refusal(error):
    """Return the kind of a clear error, or None for any other reply."""
    if error is None:
        return None
    code, text = error["C"], error["M"]
    names_session_port = "session port" in text + error.get("H", "")
    if code == "55000" and "not yet defined in this session" in text:
        return "currval"
    if code == "0A000" and names_session_port and "unnamed" in text:
        return "unnamed statement"
    if code in {"0A000", "54000"} and names_session_port:
        return "lasting state"
    return None


def _failing(request, error):
    """Return messages that fail as the port did."""
    text = request.statement.text
    if request.action == "Query":
        return [wire.query("ROLLBACK" if text == "COMMIT" else "SELECT 1 / 0")]
    fail = wire.parse("no statement", request.name if request.action == "Parse" else "failing")
    if request.action == "Sync":
        return [fail, wire.SYNC]
    # Unless Bind rejects the message as a whole, it replaces the portal before it fails.
    if request.action == "Bind" and error["R"] not in _BEFORE_THE_PORTAL:
        name = f"r{request.use}"
        return [wire.parse("SELECT $1::int", name), wire.bind("no number", statement=name, portal=request.portal)]
    if request.action == "Execute" and text == "COMMIT":
        return [wire.parse("ROLLBACK", f"r{request.use}"), wire.bind(statement=f"r{request.use}"), wire.execute(), fail]
    return [fail]


class _Comparison:
    """Repeats one client's session on direct connections."""

    def __init__(self, steps, client, found, dsn, migrator):
        self._steps, self._client, self._found, self._dsn, self._migrator = steps, client, found, dsn, migrator
        own = [number for number, step in enumerate(steps) if step.client == client]
        migrations = [number for number, step in enumerate(steps[: own[-1]]) if step.action == "migrate"]
        first = max(number for number in migrations if number < own[0])
        self._numbers = sorted(own + [number for number in migrations if number >= first])
        self._requests = {
            (number, index): request for number in own for index, request in enumerate(steps[number].requests)
        }
        self._changes = {}

    def counts(self):
        while difference := self._first_difference():
            self._allow(*difference)
        counts = Counter()
        for position, request in self._requests.items():
            reply, change = self._found[position], self._changes.get(position)
            if change == "refused":
                counts.update(("refused", f"refused: {_refusal(reply.error)}"))
            elif reply.error:
                counts["errors"] += 1
            elif reply.contents and request.action in {"Query", "Execute"}:
                counts["equal"] += 1
        return counts

    def _first_difference(self):
        with ExitStack() as stack:
            for number in self._numbers:
                step = self._steps[number]
                if step.action == "migrate":
                    _migrate(self._migrator, step)
                elif step.action == "connect":
                    client = _Client(self._dsn, step.text)
                    stack.enter_context(client.wire)
                    stack.callback(_unlock, client)
                elif step.action == "send" and (difference := self._compare(client, number)):
                    return difference
        return None

    def _compare(self, client, number):
        plans = [
            _failing(request, self._found[number, index].error)
            if (number, index) in self._changes
            else [request.message]
            for index, request in enumerate(self._steps[number].requests)
        ]
        replies = iter(client.exchange([message for messages in plans for message in messages]))
        for index, messages in enumerate(plans):
            position = (number, index)
            expected, *_ = [next(replies) for _ in messages]
            if self._found[position] != expected and position not in self._changes:
                return position, expected
        return None

    def _allow(self, position, expected):
        """Change the direct session so that it can agree at this position, or fail."""
        found = self._found[position]
        refusal = _refusal(found.error)
        if refusal == "unnamed statement" and not expected.error and not self._was_bound_earlier(position):
            self._fail(position, "the port refused the first use of an unnamed statement")
        if not refusal:
            self._fail(position, f"port:   {found}\ndirect: {expected}")
        self._changes[position] = "refused"

    def _was_bound_earlier(self, position):
        """Return whether the unnamed statement had a Bind, and then a Sync, before this position."""
        is_bound = was_bound = False
        for at, request in self._requests.items():
            if at == position:
                break
            is_on_unnamed = not request.name and bool(self._found[at].contents)
            if request.action == "Parse" and is_on_unnamed:
                is_bound = was_bound = False
            is_bound |= request.action == "Bind" and is_on_unnamed
            was_bound |= request.action == "Sync" and is_bound
        return was_bound

    def _fail(self, position, problem):
        history = _history(self._steps, self._client, self._found, self._changes, last=position[0])
        raise AssertionError(f"{history}\nsilent difference at {position}, {self._requests[position]}:\n{problem}")


def _unlock(client):
    """End a transaction and its locks before the next migration or repetition needs them."""
    client.exchange([wire.SYNC, wire.query("ROLLBACK"), wire.query("DISCARD ALL")])


def judge(steps, port, direct, switch=None):
    """Fail at the first silent difference. `direct` returns a connection string.

    Return the counts of `equal` results, equal `errors`, `refused` requests, which are also counted by kind, and
    clients that the port has `ended`.
    """
    found, left_out = _run_on_port(steps, port, switch)
    dsn, counts = direct(), Counter(ended=len({steps[number].client for number in left_out}))
    steps = [Step(None, "left out") if number in left_out else step for number, step in enumerate(steps)]
    with Wire(dsn) as migrator:
        for step in steps:
            if step.action == "connect":
                counts += _Comparison(steps, step.client, found, dsn, migrator).counts()
    return counts
