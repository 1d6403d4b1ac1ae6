"""Restore each object in a session that has only the rights of its owner.

Defining a table, loading its rows and building its indexes run the functions that they use. pg_restore's own
`--role` and `--use-set-session-authorization` keep the superuser's login, which such a function can return to.
"""

import json
import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from functools import partial
from itertools import groupby
from pathlib import Path

from appliance.features.backup.jobs.user_code import without_checks
from appliance.features.backup.recovery.needs import Needs
from appliance.features.backup.recovery.pg_restore import Archive, Entry
from appliance.frozen import replace
from appliance.postgres.client.database import Database
from appliance.postgres.client.unprivileged import deputy
from appliance.postgres.config.settings import DEPUTY_ROLE

_BY_OWNER = re.compile(
    r"(?:TABLE|FOREIGN TABLE|VIEW|MATERIALIZED VIEW|SEQUENCE|DEFAULT|DOMAIN"
    r"|TYPE|FUNCTION|PROCEDURE|AGGREGATE|INDEX|CONSTRAINT|CHECK CONSTRAINT|FK CONSTRAINT|STATISTICS|TRIGGER|RULE"
    r"|POLICY|ROW SECURITY) "
)
"""The kinds of entries that hold an expression or rows, and those that come between them."""
_MAY_NEED_A_SUPERUSER = ("TYPE ", "FUNCTION ", "PROCEDURE ", "AGGREGATE ")
"""For example a function in C that was given to another role. Defining one can run only the checks of domains."""
_ROLES = "SELECT oid, encode(convert_to(rolname, 'SQL_ASCII'), 'hex'), rolsuper FROM pg_roles"
_DATABASE_OWNER = "6171"
"""The OID of pg_database_owner, whose only member is the owner of the database."""
_DATABASE = "SELECT datdba, datacl FROM pg_database WHERE datname = current_database()"
_LEND_DATABASE = f"UPDATE pg_database SET datdba = '{DEPUTY_ROLE}'::regrole WHERE datname = current_database()"  # noqa: S608
_TAKE_DATABASE = "UPDATE pg_database SET datdba = $1, datacl = $2 WHERE datname = current_database()"
_END_SESSIONS = """
    SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity JOIN pg_roles r ON r.oid = usesysid
    WHERE datname = current_database() AND NOT rolsuper
"""
_SCHEMAS = "SELECT json_object_agg(oid, nspacl::text) FROM pg_namespace WHERE nspname !~ '^pg_'"
_OPEN_SCHEMAS = """
    UPDATE pg_namespace SET nspacl = coalesce(nspacl, acldefault('n', nspowner)) || makeaclitem(0, 10, 'USAGE', false)
        || ARRAY(SELECT makeaclitem(owner, 10, 'CREATE', false) FROM unnest($1::oid[]) owner
            WHERE $2::jsonb ? encode(convert_to(nspname, 'SQL_ASCII'), 'hex'))
    WHERE nspname !~ '^pg_'
"""
_CLOSE_SCHEMAS = "UPDATE pg_namespace SET nspacl = value::aclitem[] FROM json_each_text($1::json) WHERE oid = key::oid"
_ALLOW_REFERENCES = f"""
    DO $$DECLARE other regclass; BEGIN FOR other IN
        SELECT oid FROM pg_class WHERE relkind IN ('r', 'p') AND oid >= 16384 AND relpersistence <> 't'
            AND NOT has_table_privilege('{DEPUTY_ROLE}', oid, 'REFERENCES')
    LOOP EXECUTE format('GRANT REFERENCES ON %s TO {DEPUTY_ROLE}', other); END LOOP; END$$
"""  # noqa: S608
_FOREIGN_KEY = "FK CONSTRAINT "


class Owners:
    """Roles are named by the hexadecimal form of their names, which is the same in every encoding."""

    def __init__(self, database: Database, needs: Needs) -> None:
        self._database = database
        self._needs = needs
        roles = replace(database, encoding="SQL_ASCII").ask(_ROLES)
        self._oids = {name: oid for oid, name, is_superuser in roles if is_superuser == "f"}
        # As pg_restore lists them. With several matches, the longest name is the right one.
        listed = {name: bytes.fromhex(name).decode(errors="replace") for _, name, _ in roles}
        self._endings = sorted(
            ((" " + re.sub("[\r\n]", " ", text), name) for name, text in listed.items()), key=lambda each: -len(each[0])
        )
        self._entries = dict[tuple[Path, str], Entry]()

    def restore(self, archive: Archive, entries: Collection[Entry], section: str) -> dict[Entry, str]:
        """Restore the entries of one section in their order, and return the first error of each that failed."""
        chosen = archive.within(entries, section) if entries else []
        self._entries |= {(archive.file, each.number): each for each in entries}
        failed = dict[Entry, str]()
        for owners, group in groupby(chosen, key=partial(self._owners_of, archive)):
            if owners:
                failed |= self._as_owners(archive, owners, list(group), section)
            else:
                failed |= archive.restore(group, section)
        return failed

    def reindex(self, relation: str) -> None:
        owner = (
            "SELECT relowner, rolsuper FROM pg_class c JOIN pg_roles r ON r.oid = relowner WHERE c.oid = $1::regclass"
        )
        ((oid, is_superuser),) = self._database.ask(owner, relation)
        if is_superuser == "t":
            self._database.ask(f"REINDEX TABLE {relation}")
            return
        with self._login([oid], homes=()) as conninfo:
            replace(self._database, login=conninfo).ask(f"REINDEX TABLE {relation}")

    def _owners_of(self, archive: Archive, entry: Entry) -> frozenset[str]:
        """Return the roles whose rights the entry needs; none if it is left to the superuser."""
        owner = next((name for ending, name in self._endings if entry.text.endswith(ending)), "")
        if not _BY_OWNER.match(entry.text) or entry.is_default_acl:
            return frozenset()
        owners = {owner}
        needed = (self._entries.get((archive.file, number)) for number in entry.needs)
        for each in (entry, *filter(None, needed)):
            family = self._needs.families.get(each.identity, ())
            if owner in family:
                owners.update(family)
        return frozenset(owners) if owners <= self._oids.keys() else frozenset()

    def _as_owners(
        self, archive: Archive, owners: frozenset[str], entries: list[Entry], section: str
    ) -> dict[Entry, str]:
        oids = [self._oids[name] for name in owners]
        homes = [schema for owner in owners for schema in self._needs.homes.get(owner, ())]
        while True:
            with self._login(oids, homes) as conninfo:
                if any(each.text.startswith(_FOREIGN_KEY) for each in entries):
                    self._database.ask(_ALLOW_REFERENCES)
                failed = archive.restore(entries, section, conninfo)
            refused = [each for each in failed if each.text.startswith(_MAY_NEED_A_SUPERUSER)]
            if not refused:
                return failed
            with without_checks(self._database):
                still_failed = archive.restore(refused, section)
            if len(still_failed) == len(refused):
                return failed
            entries = [each for each in failed if each not in refused or each in still_failed]

    @contextmanager
    def _login(self, oids: Sequence[str], homes: Sequence[str]) -> Iterator[str]:
        """An owner need not have any privilege on the schemas of its objects, so it gets them meanwhile."""
        (saved,) = self._database.column(_SCHEMAS)
        self._database.ask(_OPEN_SCHEMAS, f"{{{','.join(oids)}}}", json.dumps(homes))
        with (
            deputy(self._database.conninfo, oids) as conninfo,
            self._lent_database() if _DATABASE_OWNER in oids else nullcontext(),
        ):
            yield conninfo
        self._database.ask(_CLOSE_SCHEMAS, saved or "{}")

    @contextmanager
    def _lent_database(self) -> Iterator[None]:
        """Make the deputy the database's owner. A function may admit another role meanwhile, which is undone."""
        (ownership,) = self._database.ask(_DATABASE)
        self._database.ask(_LEND_DATABASE)
        yield
        self._database.ask(_TAKE_DATABASE, *ownership)
        self._database.ask(_END_SESSIONS)
