"""Each framework's kinds of work, and what a pooled port does with them."""

import os
import subprocess
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from appliance.postgres.util.binaries import find
from tests.applications.packages import node_frameworks, python_frameworks

PROGRAMS = Path(__file__).parent / "programs"
WORKS = ("requests", "migrations", "workers")
HANG_S = 90
STATES = {
    "advisory_lock": "a session-level advisory lock",
    "held_cursor": "a cursor WITH HOLD",
    "listen": "LISTEN",
    "prepare": "the SQL command PREPARE",
    "temporary_object": "a temporary object that outlives its transaction",
}
"""The reasons for a pin, and their names in the errors of `pooled_sessions: refuse`."""


@dataclass(frozen=True)
class Program:
    framework: str
    """Its name in the manual."""
    file: str
    arguments: tuple[str, ...] = ()

    def argv(self, *words):
        file = PROGRAMS / self.file
        interpreters = {".py": python_frameworks() / "bin/python", ".js": "node", ".rb": "ruby", ".sh": "sh"}
        return [interpreters[file.suffix], file, *self.arguments, *words]

    def run(self, url, direct_url, *words):
        with TemporaryDirectory() as directory:
            return subprocess.run(
                self.argv(*words),
                env=self.environment(url, direct_url),
                cwd=directory,
                capture_output=True,
                text=True,
                timeout=HANG_S,
                check=False,
            )

    def start(self, url, *words):
        return subprocess.Popen(
            self.argv(*words),
            env=self.environment(url, direct_url=""),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def environment(self, url, direct_url):
        variables = {
            "PATH": f"{Path(find().tool('psql')).parent}:{os.environ['PATH']}",
            "NODE_PATH": str(node_frameworks() / "node_modules"),
            "LANG": "C.UTF-8",
            "DATABASE_URL": url,
            "DIRECT_URL": direct_url,
        }
        if self.file.endswith(".js") and url == direct_url:
            variables["PGSSLMODE"] = "no-verify"  # the cluster requires TLS, and node-postgres does not try it unasked
        return variables


@dataclass(frozen=True)
class Case:
    program: Program
    work: str
    state: str | None = None
    """The reason for which the client is pinned with the framework's defaults."""
    option: str | None = None
    """The framework's option that avoids that state."""

    @property
    def keeps_statements(self):
        """Whether its driver can pin the client too. That is never refused."""
        return self.program in {RAILS, SQLALCHEMY, ASYNCPG, GRAPHILE_WORKER} or self.program.arguments == ("pgbench",)

    def __str__(self):
        return f"{self.program.framework.strip('`').split()[0]}-{self.work}"

    @property
    def advice(self):
        """The cell of the manual's table."""
        if self.option:
            return f"Pinned, except with `{self.option}`"
        return "Pinned" if self.state else "Works"


def _postgresql(name):
    return Program(f"`{name}`", "postgresql/main.sh", (name,))


RAILS = Program("Rails (Active Record 6.1)", "rails/main.rb")
DJANGO = Program("Django 5 with django-tenants 4", "django/main.py")
SQLALCHEMY = Program("SQLAlchemy 2 with Alembic", "sqlalchemy/main.py")
ASYNCPG = Program("asyncpg", "asyncpg/main.py")
KNEX = Program("Knex 3", "knex/main.js")
SEQUELIZE = Program("Sequelize 6 with Umzug", "sequelize/main.js")
NODE_PG_MIGRATE = Program("node-pg-migrate 7", "node_pg_migrate/main.js")
GRAPHILE_WORKER = Program("graphile-worker 0.16", "graphile_worker/main.js")
PSQL = _postgresql("psql")

READERS = (RAILS, DJANGO, SQLALCHEMY, ASYNCPG, KNEX, SEQUELIZE, PSQL)
CASES = (
    Case(RAILS, "requests"),
    Case(RAILS, "migrations", state="advisory_lock", option="advisory_locks: false"),
    Case(DJANGO, "requests", state="held_cursor", option="DISABLE_SERVER_SIDE_CURSORS"),
    Case(DJANGO, "migrations"),
    Case(SQLALCHEMY, "requests"),
    Case(SQLALCHEMY, "migrations"),
    Case(ASYNCPG, "requests"),
    Case(ASYNCPG, "workers", state="listen"),
    Case(KNEX, "requests"),
    Case(KNEX, "migrations"),
    Case(SEQUELIZE, "requests"),
    Case(SEQUELIZE, "migrations"),
    Case(NODE_PG_MIGRATE, "migrations", state="advisory_lock", option="--no-lock"),
    Case(GRAPHILE_WORKER, "requests"),
    Case(GRAPHILE_WORKER, "migrations"),
    Case(GRAPHILE_WORKER, "workers", state="listen"),
    Case(PSQL, "requests"),
    Case(PSQL, "migrations", state="temporary_object"),
    Case(_postgresql("pgbench"), "requests"),
    Case(_postgresql("pg_dump"), "migrations", state="prepare"),
    Case(_postgresql("pg_restore"), "migrations"),
    Case(_postgresql("vacuumdb"), "migrations"),
    Case(_postgresql("reindexdb"), "migrations"),
)
