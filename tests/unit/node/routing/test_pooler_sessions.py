"""A member's PgBouncer accepts start-up parameters only while the module applies them."""

import pytest

from appliance.node.routing import sessions
from appliance.node.routing.pooler_sessions import PoolerSessions
from appliance.node.routing.sessions import Sessions

VERSION = (1, 24, 1)
ALL = sessions.tracked_parameters(VERSION, has_module=True)


class Answers:
    def __init__(self, pool_mode, user_mode):
        self._pool_mode = pool_mode
        self._user_mode = user_mode

    def settings(self):
        return {"pool_mode": self._pool_mode, "track_extra_parameters": ", ".join(ALL)}

    def run(self, command):
        mode = self._user_mode if command == "SHOW USERS" else ""
        return [{"version": "PgBouncer 1.24.1", "name": "reporting", "pool_mode": mode}]


@pytest.mark.parametrize(
    ("pool_mode", "user_mode", "has_module", "marks", "restarts", "resets"),
    [
        ("transaction", "", True, True, False, False),
        ("transaction", "", False, True, True, True),
        ("transaction", "session", True, False, True, False),
        ("session", "", True, False, True, False),
    ],
)
def test_a_pgbouncer_that_would_ignore_them_is_restarted(pool_mode, user_mode, has_module, marks, restarts, resets):
    chosen = PoolerSessions(Answers(pool_mode, user_mode), f"listen_addr = *\n{sessions.tracking_line(ALL)}", "")
    chosen.choose(Sessions("refuse", has_module))
    assert (sessions.marks(chosen.connect_option), chosen.needs_restart) == (marks, restarts)
    assert ("search_path" in chosen.settings, sessions.RESET_QUERY in chosen.settings) == (not restarts, resets)


@pytest.mark.parametrize(
    ("pool_mode", "user_mode", "mode", "drains"),
    [
        ("session", "", "report", True),
        ("session", "", "off", False),
        ("session", "transaction", "report", False),
        ("transaction", "session", "report", False),
    ],
)
def test_only_a_pgbouncer_without_pooled_clients_has_all_its_connections_drained(pool_mode, user_mode, mode, drains):
    chosen = PoolerSessions(Answers(pool_mode, user_mode), "", "")
    chosen.choose(Sessions(mode, has_module=True))
    assert ("appliance.drainable" in chosen.connect_option) == drains


@pytest.mark.parametrize("version", [VERSION, (1, 26, 1)])
@pytest.mark.parametrize("has_module", [False, True])
def test_the_check_for_abandoned_queries_never_makes_the_query_too_long(version, has_module):
    tracked = sessions.tracked_parameters(version, has_module=True)
    for own, checks in (((), True), (("a" * 60,), False)):
        offered = Sessions("report", has_module, needs_check_interval=True)
        option = sessions.connect_option(version, (*tracked, *own), offered, dedicated=True)
        query = option.removeprefix(" connect_query=")[1:-1].replace("''", "'")
        assert len(query) <= sessions.LONGEST_QUERY
        assert "client_connection_check_interval" in query or not checks
