"""The clients' tables, a schema for each segment of a run, and the statements of the ledger's clients.

Each operation is one statement and so one transaction: what came of it is what came of its commit.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from tests.chaos.checks import ACCOUNTS, BALANCE, Contents
from tests.harness.node import Node

_WHO = "current_setting('cluster_name')"
_TIMELINE = "('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::integer"
NAMES = ("inserts", "transfers", "bank", "lists", "history")


@dataclass(frozen=True, slots=True)
class Tables:
    schema: str

    def make(self) -> str:
        return f"""
            CREATE SCHEMA {self.schema};
            CREATE TABLE {self.schema}.inserts (id bigint PRIMARY KEY);
            CREATE TABLE {self.schema}.transfers (
                id bigint PRIMARY KEY, source integer NOT NULL, target integer NOT NULL, amount bigint NOT NULL);
            CREATE TABLE {self.schema}.bank (
                account integer PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0));
            CREATE TABLE {self.schema}.lists (key text PRIMARY KEY, items bigint[] NOT NULL);
            CREATE TABLE {self.schema}.history (key integer PRIMARY KEY, items bigint[] NOT NULL);
            INSERT INTO {self.schema}.bank SELECT generate_series(0, {ACCOUNTS - 1}), {BALANCE};
        """

    def drop(self) -> str:
        return f"DROP SCHEMA {self.schema} CASCADE"

    def insert(self, id_: int) -> str:
        return f"INSERT INTO {self.schema}.inserts VALUES ({id_}) RETURNING {_WHO}, {_TIMELINE}"

    def insert_once(self, id_: int) -> str:
        insert = f"INSERT INTO {self.schema}.inserts VALUES ({id_}) ON CONFLICT DO NOTHING"
        return f"WITH inserted AS ({insert}) SELECT {_WHO}, {_TIMELINE}"

    def transfer(self, id_: int, moved: tuple[int, int, int]) -> str:
        source, target, amount = moved
        return f"""
            WITH noted AS (INSERT INTO {self.schema}.transfers VALUES ({id_}, {source}, {target}, {amount})),
            moved AS (
                UPDATE {self.schema}.bank
                SET balance = balance + CASE account WHEN {source} THEN -{amount} ELSE {amount} END
                WHERE account IN ({source}, {target}))
            SELECT {_WHO}, {_TIMELINE}
        """

    def bulk(self, id_: int) -> str:
        """An insert behind four MiB of WAL in large records: a standby may have part of one when its source is lost."""
        return f"""
            WITH loaded AS MATERIALIZED (
                SELECT count(pg_logical_emit_message(true, 'bulk', repeat(md5(random()::text), 8192)))
                FROM generate_series(1, 16))
            INSERT INTO {self.schema}.inserts SELECT {id_} FROM loaded RETURNING {_WHO}, {_TIMELINE}
        """

    def append(self, id_: int, key: str) -> str:
        return f"""
            INSERT INTO {self.schema}.lists VALUES ('{key}', ARRAY[{id_}])
            ON CONFLICT (key) DO UPDATE SET items = lists.items || excluded.items
            RETURNING {_WHO}, {_TIMELINE}, items
        """

    def read(self, key: str) -> str:
        """In one snapshot; of a standby too."""
        return f"""
            SELECT {_WHO}, CASE WHEN pg_is_in_recovery() THEN 0 ELSE {_TIMELINE} END,
                coalesce((SELECT items FROM {self.schema}.lists WHERE key = '{key}'), ARRAY[]::bigint[]),
                (SELECT sum(balance)::bigint FROM {self.schema}.bank)
        """

    def exist(self, node: Node) -> bool:
        return bool(node.sql("SELECT 1 FROM pg_namespace WHERE nspname = %s", self.schema))

    def contents(self, node: Node) -> Contents:
        transfers = node.sql(f"SELECT id, source, target, amount FROM {self.schema}.transfers")
        return Contents(
            inserts=frozenset(id_ for (id_,) in node.sql(f"SELECT id FROM {self.schema}.inserts")),
            transfers={id_: (source, target, amount) for id_, source, target, amount in transfers},
            balances=dict(node.sql(f"SELECT account, balance FROM {self.schema}.bank")),
            lists={key: tuple(items) for key, items in node.sql(f"SELECT key, items FROM {self.schema}.lists")},
        )

    def differences(self, nodes: Sequence[Node]) -> dict[str, object]:
        """For people: by node the digest of each table, or why it gave none."""
        found: dict[str, object] = {}
        for node in nodes:
            try:
                found[node.name] = dict(zip(NAMES, self._digest(node), strict=True))
            except Exception as error:
                found[node.name] = str(error)
        return found

    def same(self, nodes: Sequence[Node]) -> bool:
        """Whether all of them hold the same rows."""
        return len({self._digest(node) for node in nodes}) == 1

    def _digest(self, node: Node) -> tuple[str | None, ...]:
        digests = (
            f"(SELECT md5(string_agg(t::text, ' ' ORDER BY t::text COLLATE \"C\")) FROM {self.schema}.{name} t)"
            for name in NAMES
        )
        return node.sql(f"SELECT {', '.join(digests)}")[0]
