"""Custom metrics from the operator's SQL. A background thread runs each query in a file at its own interval.

A query returns rows with a column named `value`. Every other column is a label.
"""

import json
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from functools import partial
from pathlib import Path
from threading import Event, Thread

from appliance.api.http.prometheus import Page
from appliance.config.queries import NAME, Query, load_queries
from appliance.frozen import frozen
from appliance.postgres.client.connection import Row
from appliance.postgres.client.conninfo import SESSION_DEFAULTS, keywords
from appliance.postgres.client.metrics_login import Access, can_become_superuser, prepare_role, read_access
from appliance.postgres.client.session import log_in, login_of
from appliance.postgres.config.credentials import METRICS_ROLE
from appliance.postgres.config.settings import SUPERUSER
from appliance.postgres.util.errors import PostgresError

_POLL_S = 1.0
_ROWS_LIMIT = 1000
_INSUFFICIENT_PRIVILEGE = "42501"
_OPTIONS = (
    *(
        each
        for each in SESSION_DEFAULTS
        if not each.startswith(("search_path", "standard_conforming", "lock_", "role"))
    ),
    "default_transaction_read_only=on",
)
"""The operator's queries keep the database's settings for names, strings, locks and privileges."""
_COMMON = frozenset({"scope", "name"})
"""Labels that every metric has."""


@frozen
class Found:
    """The last result of a query, or the reason why it failed."""

    rows: tuple[Mapping[str, object], ...] = ()
    problem: str = ""


class SqlMetrics:
    def __init__(
        self,
        file: Path,
        socket_dir: Path,
        port: int,
        role: Callable[[], str],
        failed: Callable[[str, str], None] = lambda _query, _problem: None,
        prepare: Callable[[str], None] | None = None,
        passwords: Callable[[], Mapping[str, str]] = dict,
    ) -> None:
        """`role` returns the local PostgreSQL's role: `primary`, `standby`, or empty if it does not respond.

        `failed` receives each new problem with the query's name, which is empty for the file itself.
        `prepare` lets the metrics role log in to a database. The default needs a local primary.
        `passwords` returns the stored passwords by role, for queries that name their user.
        """
        self._failed = failed
        self._file = file
        self._place = {"host": str(socket_dir), "port": str(port)}
        self._access = partial(read_access, socket_dir, port)
        self._prepare = prepare or partial(prepare_role, socket_dir, port)
        self._passwords = passwords
        self._is_superuser = partial(can_become_superuser, socket_dir, port)
        self._role = role
        self._queries: Mapping[str, Query] = {}
        self._read_ns = 0
        self._due_s: dict[str, float] = {}
        self._found: Mapping[str, Found] = {}
        self._problem = ""
        self._ending = Event()

    def start(self) -> None:
        Thread(target=self._work, name="own-metrics", daemon=True).start()

    def stop(self) -> None:
        self._ending.set()

    def text(self, **labels: str) -> str:
        """Render the cached results in Prometheus format. Callable from any thread; runs no query."""
        page, found = Page(**labels), self._found
        for name, answer in found.items():
            query = self._queries.get(name)
            if query is not None and answer.rows:
                page.rows(name, query.type, query.help or name, answer.rows)
        failed = {name: float(bool(answer.problem)) for name, answer in found.items()}
        page.gauges("appliance_query_failed", "1 if the last run of a custom query failed.", "query", failed)
        help_text = "1 if the custom queries file can be read."
        page.gauge("appliance_queries_readable", help_text, float(not self._problem))
        return page.text()

    def _work(self) -> None:
        while not self._ending.wait(_POLL_S):
            self.poll(time.monotonic())

    def poll(self, now_s: float) -> None:
        """Reload the file if it has changed, and run the queries that are due."""
        self._read()
        role, found = self._role(), dict[str, Found]()
        for name, query in self._queries.items():
            if not role or query.role not in {"any", role}:
                continue
            found[name] = self._found.get(name, Found())
            if now_s >= self._due_s.get(name, 0.0):
                self._due_s[name] = now_s + query.every
                before, found[name] = found[name], self._ask(query)
                if found[name].problem not in {"", before.problem}:
                    self._failed(name, found[name].problem)
        self._found = found

    def _read(self) -> None:
        try:
            changed_ns = self._file.stat().st_mtime_ns
            if changed_ns != self._read_ns:
                self._queries, self._read_ns, self._due_s = load_queries(self._file), changed_ns, {}
            self._problem = ""
        except (OSError, ValueError) as error:
            problem = f"{self._file}: {getattr(error, 'strerror', None) or error}"
            if problem != self._problem:
                self._failed("", problem)
            self._problem = problem

    def _ask(self, query: Query) -> Found:
        try:
            answers = self._answers(query)
        except PostgresError as error:
            return Found(problem=str(error))
        rows = tuple(json.loads(answer) for (answer,) in answers if answer is not None)
        wrong = next((row for row in rows if not isinstance(row.get("value"), int | float)), None)
        labels = rows[0].keys() - {"value"} if rows else set[str]()
        unfit = sorted(label for label in labels if label in _COMMON or not NAME.fullmatch(label))
        if wrong is not None:
            return Found(problem=f"{wrong}: `value` is not a number")
        # One invalid line would make Prometheus discard all of this node's metrics.
        return Found(rows) if not unfit else Found(problem=f"{unfit[0]!r} is not a valid label; rename the column")

    def _answers(self, query: Query) -> list[Row]:
        """Use the metrics role. If it cannot run the query, use the superuser where no other role's code can run."""
        access = self._access(query.database)
        if query.user not in {"", METRICS_ROLE}:
            return self._run_as_named(query, access)
        try:
            self._check_role(query.database, access)
            return self._run(query, METRICS_ROLE, access)
        except PostgresError as error:
            is_denied = error.sqlstate == _INSUFFICIENT_PRIVILEGE
            has_no_session = not error.sqlstate
            if (is_denied or has_no_session) and access.is_safe_for_superuser(query.query):
                return self._run(query, SUPERUSER, access)
            if is_denied:
                raise PostgresError(f"{error}; grant that privilege to the role {METRICS_ROLE}") from error
            raise

    def _run_as_named(self, query: Query, access: Access) -> list[Row]:
        """Log in as the query's own role, as pg_hba.conf demands. No other role takes its place."""
        if self._is_superuser(query.database, query.user) and not access.is_safe_for_superuser(query.query):
            problem = f"{query.user} is a superuser or a member of one, and other roles own objects in {query.database}"
            raise PostgresError(f"user: {problem}; name an ordinary role")
        return self._run(query, query.user, access)

    def _check_role(self, database: str, access: Access) -> None:
        if access.role_is_superuser:
            raise PostgresError(f"the role {METRICS_ROLE} is a superuser or a member of one; revoke that")
        if access.is_prepared:
            return
        try:
            self._prepare(database)
        except PostgresError as error:
            raise PostgresError(f"the role {METRICS_ROLE} cannot be set up for database {database}: {error}") from error
        if not self._access(database).is_prepared:
            raise PostgresError(f"the role {METRICS_ROLE} cannot log in to database {database} on this member yet")

    def _run(self, query: Query, user: str, access: Access) -> list[Row]:
        """Run a query read-only, with a timeout on both the server and the client."""
        until_s = time.monotonic() + query.timeout + 1.0
        options = " ".join(f"-c {each}" for each in (*_OPTIONS, f"statement_timeout={round(1000 * query.timeout)}"))
        place = keywords({**self._place, "user": SUPERUSER, "dbname": query.database, "options": options})
        login = login_of(place, until_s) | {"user": user}
        if query.user and (password := self._passwords().get(query.user)):
            login["password"] = password
        is_named = user not in {SUPERUSER, METRICS_ROLE}
        settings = [] if is_named else list(access.superuser_settings)
        if user != SUPERUSER:  # only a superuser may pass this, so the role has it as its default
            login["options"] = login["options"].replace("-c event_triggers=off", "")
        if access.open_schemas and (user == SUPERUSER or (is_named and self._is_superuser(query.database, user))):
            settings.append("search_path=pg_catalog")
        text = query.query.strip().rstrip(";")
        wrapped = f"SELECT pg_catalog.to_json(found) FROM ({text}\n) AS found LIMIT {_ROWS_LIMIT}"  # noqa: S608
        with closing(log_in(login, until_s, inherits=True)) as session:
            # It is never committed, because a function may succeed in making it writable.
            session.ask("BEGIN READ ONLY", (), until_s)
            for setting in settings:
                session.ask("SELECT pg_catalog.set_config($1, $2, true)", setting.split("=", 1), until_s)
            answers = session.ask(wrapped, (), until_s)
            session.ask("ROLLBACK", (), until_s)
        return answers
