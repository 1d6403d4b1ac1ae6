"""A member's PgBouncer shares a server connection only where the session module protects its clients."""

import pytest

from appliance.node.routing import sessions
from appliance.node.routing.pooler_sessions import PoolerSessions
from appliance.node.routing.sessions import Sessions

ALL = sessions.tracked_parameters((1, 24, 1), has_module=True)
PROTECTED = Sessions("report", has_module=True)


class Pgbouncer:
    """Answers like one that runs with the given main file, which includes the node's files."""

    pid = 1

    def __init__(self, directory, *, mode="", entries="", user_mode="", version="1.24.1"):
        self.listen, self.databases, self.main = (directory / name for name in ("listen", "databases", "main"))
        self.listen.write_text(f"listen_addr = *\n{sessions.tracking_line(ALL)}")
        self.databases.touch()
        line = f"pool_mode = {mode}" if mode else "; pool_mode = transaction"
        self.main.write_text(f"%include {self.databases}\n[databases]\n{entries}\n[pgbouncer]\n{line}\n")
        self._settings = {
            "pool_mode": mode or "session",
            "track_extra_parameters": ", ".join(ALL),
            "conffile": str(self.main),
            "server_reset_query": "DISCARD ALL",
            "auth_type": "hba",
            "listen_port": "6432",
            "default_pool_size": "20",
        }
        self._row = {"version": f"PgBouncer {version}", "name": "reporting", "pool_mode": user_mode}

    def settings(self):
        return self._settings

    def setting(self, name):
        return self._settings[name]

    def run(self, _command):
        return [self._row]

    def choose(self, offered):
        """Act as a new node process, which starts from the last one's file."""
        chosen = PoolerSessions(self, self.listen, self.databases)
        chosen.choose(offered)
        self.databases.write_text(f"[databases]\n* = host=h port=1{chosen.entry_options}\n")
        return chosen


@pytest.mark.parametrize(
    ("given", "offered", "mode", "reason"),
    [
        ({}, PROTECTED, "transaction", ""),
        ({"mode": "transaction"}, PROTECTED, "transaction", ""),
        ({}, Sessions(), "session", "without the session module"),
        ({"mode": "transaction"}, Sessions(), "session", "without the session module"),
        ({"version": "1.18.0"}, PROTECTED, "session", "older than 1.24"),
        ({"version": "1.18.0"}, Sessions("off"), "transaction", ""),
        ({"mode": "session"}, PROTECTED, "session", ""),
        ({"user_mode": "session"}, PROTECTED, "session", "the user reporting"),
    ],
)
def test_the_pool_mode_of_the_nodes_entry(tmp_path, given, offered, mode, reason):
    chosen = Pgbouncer(tmp_path, **given).choose(offered)
    assert (chosen.pool_mode, chosen.closed) == (mode, "")
    assert reason in chosen.not_pooled if reason else chosen.not_pooled == ""
    assert sessions.has_protected(chosen.connect_option) == (mode == "transaction" and offered.mode != "off")
    assert ("appliance.drainable" in chosen.connect_option) == (mode == "session")
    assert (sessions.RESET_SETTINGS in chosen.settings) == (offered.mode == "off")
    assert ("search_path" in chosen.settings) == sessions.has_protected(chosen.connect_option)


def test_each_change_of_the_pool_mode_disconnects_the_clients(tmp_path):
    pgbouncer = Pgbouncer(tmp_path)
    pgbouncer.listen.write_text("listen_addr = *\n")
    offers = (PROTECTED, PROTECTED, Sessions(), Sessions(), PROTECTED)
    assert [pgbouncer.choose(each).needs_restart for each in offers] == [False, False, True, False, True]


@pytest.mark.parametrize(
    ("given", "offered", "closed"),
    [
        ({"entries": "alias = host=h dbname=app"}, PROTECTED, ""),
        ({"entries": "alias = host=h pool_mode=session", "mode": "transaction"}, PROTECTED, ""),
        ({"entries": "alias = host=h", "mode": "transaction"}, PROTECTED, "entry for alias"),
        ({"entries": "alias = host=h pool_mode=transaction"}, PROTECTED, "entry for alias"),
        ({"entries": "* = host=other pool_mode = 'statement'"}, PROTECTED, "entry for *"),
        ({"entries": "alias = host=h", "user_mode": "transaction"}, PROTECTED, "entry for alias"),
        ({"user_mode": "transaction"}, PROTECTED, ""),
        ({"user_mode": "transaction"}, Sessions(), "the user reporting"),
        ({"entries": "alias = host=h pool_mode=transaction"}, Sessions("off"), ""),
    ],
)
def test_the_operators_file_cannot_mix_sessions(tmp_path, given, offered, closed):
    pgbouncer = Pgbouncer(tmp_path, **given)
    pgbouncer.choose(offered)
    chosen = pgbouncer.choose(offered)  # now the node's own entry is in its file
    assert closed in chosen.closed if closed else chosen.closed == ""


def test_an_entry_with_the_nodes_connect_query_may_pool(tmp_path):
    option = Pgbouncer(tmp_path).choose(PROTECTED).connect_option
    pgbouncer = Pgbouncer(tmp_path, entries=f"alias = host=h pool_mode=transaction{option}")
    assert (pgbouncer.choose(PROTECTED).closed, "alias" in pgbouncer.choose(Sessions()).closed) == ("", True)


def test_an_unreadable_file_with_a_shared_mode_closes_the_port(tmp_path):
    pgbouncer = Pgbouncer(tmp_path, mode="transaction")
    pgbouncer.main.unlink()
    assert "cannot read" in pgbouncer.choose(PROTECTED).closed


@pytest.mark.parametrize(
    ("values", "auth_type", "is_chosen"),
    [([], "hba", False), ([200], "hba", True), ([200], "scram-sha-256", False), ([200, 200], "scram-sha-256", True)],
)
def test_statements_are_shared_only_by_the_operators_choice(tmp_path, values, auth_type, is_chosen):
    pgbouncer = Pgbouncer(tmp_path)
    pgbouncer.listen.write_text(f"{pgbouncer.listen.read_text()}max_prepared_statements = 0\n")
    own = "".join(f"max_prepared_statements = {value}\n" for value in values)
    pgbouncer.main.write_text(f"{pgbouncer.main.read_text()}%include {pgbouncer.listen}\n{own}")
    pgbouncer.settings().update(auth_type=auth_type, max_prepared_statements="200")
    option = pgbouncer.choose(PROTECTED).connect_option
    assert ("option:shared_statements" in option, "option:pool:6432:20" in option) == (is_chosen, True)


def test_a_change_of_the_sharing_restarts_pgbouncer(tmp_path):
    pgbouncer = Pgbouncer(tmp_path)
    pgbouncer.listen.write_text(f"{pgbouncer.listen.read_text()}max_prepared_statements = 200\n")
    assert pgbouncer.choose(PROTECTED).needs_restart


def test_a_reload_that_ends_the_sharing_restarts_pgbouncer(tmp_path):
    pgbouncer = Pgbouncer(tmp_path)
    pgbouncer.settings()["max_prepared_statements"] = "200"
    chosen = pgbouncer.choose(PROTECTED)
    assert not chosen.needs_restart
    pgbouncer.settings()["max_prepared_statements"] = "0"
    chosen.choose(PROTECTED)
    assert chosen.needs_restart
