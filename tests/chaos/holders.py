"""Clients behind a router that hold state which cannot move: pinned ones on the pooled ports, and sessions."""

import itertools
from dataclasses import replace
from functools import partial

import psycopg

from tests.chaos.clients import Lists, Role, appends, ids, inserts, reads
from tests.chaos.session_state import HELD_CURSOR, LISTEN, PROBE, STATES, listed, object_name
from tests.chaos.state_checks import HolderTally, Session, SessionTally, check_contents, check_error
from tests.chaos.tables import Tables
from tests.chaos.tenants import Tenant, expect_none, settings_of
from tests.harness.router import Router

KINDS = {
    **{f"pinned-{state.reason}": ("writes", (state,)) for state in STATES},
    "reader-pinned": ("reads", (HELD_CURSOR,)),
    "session": ("sessions", STATES),
}
"""with the port and the state of each"""
HELD_FOR = (2, 10, 40)
"""operations, in turn. The first is short, so that a run of one round completes a cycle."""
FREE_FOR = 3
"""operations in between, while other clients can get the server connection"""
PAUSE_S = 0.1


class Holder(Tenant):
    """Takes its state, holds it over several operations, uses and releases it, and starts again.

    An operation that fails leaves the state in place, so the checks go on until the connection ends.
    """

    def __init__(self, role, directory, *, settings, tally, states, pooled, counts, longer_by=0):
        super().__init__(role, directory, settings=settings, tally=tally)
        self._states = states
        self._pooled = pooled
        self._counts = counts
        self._lengths = itertools.cycle((HELD_FOR[0], *(each + longer_by for each in HELD_FOR[1:])))
        self._id = 0
        """in the names and contents of the state"""
        self._left = 0
        """operations until it takes or releases the state"""

    def connect(self):
        self._counts.ended += bool(self._session.objects)
        self._left = 0
        return super().connect()

    def execute(self, connection, request):
        if self._left == 0:
            self._change(connection)
        self._left -= 1
        answer = super().execute(connection, request)
        self._counts.checked += bool(self._session.objects)
        return answer

    def _change(self, connection):
        try:
            if self._session.objects:
                self._use(connection)
                self._release(connection)
            else:
                self._take(connection)
        except psycopg.Error as error:
            expect_none(check_error(error.sqlstate, str(error)))
            # A rollback does not undo a lock or a PREPARE, so the client no longer knows what it holds.
            connection.close()
            raise

    def _take(self, connection):
        self._id = next(ids)
        backend, _ = self._send(connection, *(state.take for state in self._states))
        self._session = Session(backend, listed(self._states, self._id))
        if self._pooled:
            (state,) = self._states
            self._pin = state.reason
        self._left = next(self._lengths)
        self._counts.taken += 1

    def _use(self, connection):
        for state in (each for each in self._states if each.use):
            _, rows = self._send(connection, state.use)
            expect_none(check_contents(state.reason, self._id, rows))
            # PostgreSQL delivers a session's own notification before it reports that the session is idle.
            self._expect_notifications([object_name(self._id)] if state is LISTEN else [])

    def _release(self, connection):
        self._send(connection, *(state.release for state in self._states))
        self._session = Session() if self._pooled else replace(self._session, objects=frozenset())
        self._pin = ""
        self._listen_pinned = False
        self._left = FREE_FOR
        self._counts.released += 1

    def _send(self, connection, *statements):
        """Check the state and run the statements in one transaction. Return the backend and the last one's rows."""
        cursor = connection.execute("; ".join([PROBE, *(each.format(id=self._id) for each in statements)]))
        found = self._expect_session(cursor.fetchone())
        while cursor.nextset():
            pass
        return found.backend, cursor.fetchall() if cursor.description else []


def holders(router: Router, tables: Tables, lists: Lists, tally: SessionTally) -> list[Role]:
    roles = []
    for number, (name, (port, states)) in enumerate(KINDS.items()):
        requests = {"writes": inserts(tables), "reads": reads(tables, lists), "sessions": appends(tables, lists)}
        client = partial(
            Holder,
            settings=settings_of(name, number),
            tally=tally,
            states=states,
            pooled=port != "sessions",
            counts=tally.holders.setdefault(name, HolderTally()),
            longer_by=number * (FREE_FOR + 1),  # in step, all would be without state at the same time
        )
        roles.append(Role(name, router.dsn(port), requests[port], PAUSE_S, router.enter, client=client))
    return roles
