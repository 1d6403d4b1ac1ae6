"""The table of `demo load`, and its statements."""

import secrets
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple

from psycopg import sql

from appliance.cli.demo.session import Rows

_COLUMNS = "(run text, n bigint, primary key (run, n))"
TIMELINE = """
select current_setting('server_version_num')::int / 10000, case
  when pg_is_in_recovery() then (select min_recovery_end_timeline from pg_control_recovery())
  else ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int
end
"""
OTHER_TABLES = """
select format('%I.%I', schemaname, tablename) from pg_tables where tablename ~ '^appliance_drill_[0-9a-f]{16}$'
"""


class Timeline(NamedTuple):
    major: int
    """PostgreSQL's version, because a major upgrade numbers the timelines from 1 again"""
    number: int

    def precedes(self, other: "Timeline") -> bool:
        return self.major == other.major and self.number < other.number


def timeline_in(rows: Rows) -> Timeline:
    """Read the result of TIMELINE."""
    ((major, number),) = rows
    return Timeline(int(major), int(number))


@dataclass(slots=True)
class LoadTable:
    name: str
    """quoted for SQL"""
    run: str = field(default_factory=lambda: secrets.token_hex(4))
    """tells this load's rows from those of others in the demo's table"""
    numbers: "count[int]" = field(default_factory=lambda: count(1))
    """No number is used twice: a row with an unknown outcome may exist."""

    @classmethod
    def unique(cls, schema: str) -> "LoadTable":
        return cls(f"{sql.Identifier(schema).as_string()}.appliance_drill_{secrets.token_hex(8)}")

    def create(self) -> str:
        return f"create table {self.name} {_COLUMNS}"

    def create_if_missing(self) -> str:
        return f"create table if not exists {self.name} {_COLUMNS}"

    def insert(self, number: int) -> str:
        return f"insert into {self.name} (run, n) values ('{self.run}', {number})"  # noqa: S608  our own values

    def select(self) -> str:
        return f"select n from {self.name} where run = '{self.run}'"  # noqa: S608

    def publications(self) -> str:
        own_name = self.name.rpartition(".")[2]
        return f"select pubname from pg_publication_tables where tablename = '{own_name}'"  # noqa: S608

    def drop(self) -> str:
        return f"DROP TABLE IF EXISTS {self.name}"
