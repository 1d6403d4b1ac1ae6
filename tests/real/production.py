"""Three real nodes with backups and one application, and plain servers to compare them with."""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from tests.harness import backups
from tests.harness.node import APPLICATION, Node
from tests.harness.outsider import Outsider, as_postgres
from tests.harness.upgrades import PATIENT, UpgradeCluster, major_of
from tests.real import judge, packages
from tests.real.judge import Contents
from tests.real.packages import NEW, OLD
from tests.suite.servers import prefix_of

LIMIT_S = 600.0
_LOG_SEQUENCES = """DO $$ DECLARE s regclass; BEGIN FOR s IN SELECT seqrelid FROM pg_sequence LOOP
  EXECUTE format('SELECT setval(%L, last_value, is_called) FROM %s', s, s); END LOOP; END $$"""


@dataclass(frozen=True, slots=True)
class Refusal:
    pattern: str
    """Matches the object and the way out in the command's output."""
    way_out: str
    """SQL for the superuser."""


class Production(UpgradeCluster):
    """A subclass adds the application."""

    database = APPLICATION
    parameters: ClassVar[Mapping[str, str]] = {}
    victims: tuple[str, str, str]
    """Relations to damage, one on each member."""
    tables: ClassVar[Mapping[str, str]]
    """A table to extract, by its kind."""
    refused_tables: ClassVar[Mapping[str, str]] = {}
    """The pattern of the refusal, by the table's kind."""
    omissions: ClassVar[Mapping[str, str]] = {}
    """Patterns: if an extraction prints the key, the objects that match the value may differ."""
    upgrade_refusals: tuple[Refusal, ...] = ()
    rollback_refusals: tuple[Refusal, ...] = ()

    def __init__(self) -> None:
        path = f"{packages.pgbackrest() / 'path'}:{os.environ['PATH']}"
        settings = {**PATIENT, "postgresql": {"parameters": dict(self.parameters)}}
        super().__init__(self.programs(OLD), self.programs(NEW), settings=settings)
        backups.with_backups(self)
        self.resolved: set[Refusal] = set()
        for node in self:
            node.environment["PATH"] = path

    @staticmethod
    def programs(major: int) -> Path:
        prefix = prefix_of(major, debian=False)
        assert prefix, "these tests need micromamba"
        return prefix / "bin"

    def install(self) -> None:
        raise NotImplementedError

    def work(self) -> None:
        """Insert, update, delete and query as the application does, without a change of the schema."""
        raise NotImplementedError

    def appliance(self, *words: str, code: int = 0) -> str:
        done = self.primary().command(*words, limit_s=LIMIT_S)
        output = done.stdout + done.stderr
        print("$ appliance", *words, f"\n{output}")
        assert done.returncode == code, f"{words}: exit code {done.returncode}\n{output}"
        return output

    def sql(self, statements: str, role: str = "postgres") -> list[tuple]:
        with self.primary().superuser(self.database) as session:
            session.execute(f"SET SESSION AUTHORIZATION {role}")
            cursor = session.execute(statements)
            return cursor.fetchall() if cursor.description else []

    def login(self, node: Node, database: str = "") -> str:
        place = f"host={node.directory}/run port={node.place.postgres_port}"
        return f"{place} dbname={database or self.database} user=postgres"

    def contents(self, node: Node | None = None, database: str = "") -> Contents:
        node = node or self.primary()
        login = self.login(node, database)
        return judge.contents(self.new.directory, login, f"{login} user={APPLICATION} password={node.password()}")

    def worked(self) -> Contents:
        """Run the application, and return the result. WAL gets each sequence's exact value instead of a later one."""
        self.work()
        self.sql(_LOG_SEQUENCES)
        return self.contents()

    def wait_replayed(self, node: Node) -> None:
        ((lsn,),) = self.sql("SELECT pg_current_wal_lsn()")
        query = f"SELECT NOT pg_is_in_recovery() OR pg_last_wal_replay_lsn() >= '{lsn}'"
        self.wait_until(lambda: node.order(query)[0][0], LIMIT_S, f"{node.name} has replayed {lsn}", 0.2)

    def expect_everywhere(self, expected: Contents) -> None:
        self.wait_whole(LIMIT_S, 1)
        for node in self:
            self.wait_replayed(node)
            expect_equal(logged(expected), logged(self.contents(node)))

    def respelled(self, expected: Contents) -> Contents:
        parameters = {**self.parameters, "pgaudit.log": "none"}  # or PostGIS cannot be installed
        with plain_server(self.directory, self.programs(major_of(self.primary())), parameters) as login:
            return judge.reloaded(self.new.directory, expected, login)


@contextmanager
def plain_server(parent: Path, programs: Path, parameters: Mapping[str, str]) -> Iterator[str]:
    """Yield the superuser's connection string for an empty database."""
    with Outsider(parent) as server:
        as_postgres(programs / "initdb", "-U", "postgres", "--encoding=UTF8", "--no-sync", server.data_dir)
        server.configure(**parameters, listen_addresses="", unix_socket_directories=server.directory, port=server.port)
        as_postgres(programs / "pg_ctl", "-D", server.data_dir, "-l", server.directory / "log", "start")
        server.sql(f"CREATE DATABASE {APPLICATION}")
        yield f"host={server.directory} port={server.port} dbname={APPLICATION} user=postgres"


def logged(contents: Contents) -> Contents:
    """Leave out the data of unlogged relations, which PostgreSQL neither replicates nor recovers."""
    return {key: value for key, value in contents.items() if not key[0].startswith("unlogged")}


def expect_equal(expected: Contents, found: Contents, respelled: Contents | None = None) -> None:
    lines = [f"{kind} {name}: {text}" for (kind, name), text in judge.differences(expected, found, respelled).items()]
    assert not lines, "\n".join((f"{len(lines)} objects differ", *lines[:40]))
