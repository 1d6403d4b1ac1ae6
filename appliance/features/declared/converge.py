"""One round on the primary: read the catalogs, run the statements that are due, and read the result back."""

import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field

from appliance.cluster.config import Policy
from appliance.cluster.declared.policy import absent_paths
from appliance.cluster.declared.values import GENERATED, NO_PASSWORD, Database, Drop, ObjectPath
from appliance.features.declared import catalog, rules
from appliance.features.declared.rules import Step
from appliance.postgres.client.long_statement import ask_long
from appliance.postgres.client.primary_session import PrimarySession, reason
from appliance.postgres.config.scram import shows, verifier
from appliance.postgres.util.errors import PostgresError

EVERYTHING = "roles and databases"
"""The key of a failure that ends the round."""
_OPTIONS = ("lock_timeout=2s",)
"""Applications queue behind a statement that waits for a lock."""
_END_SESSIONS = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $1"


class OutdatedError(Exception):
    """The configuration, the passwords or the primary have changed since the round began."""


@dataclass(slots=True)
class Round:
    target: Mapping[str, str]
    policy: Policy
    passwords: Mapping[str, str] = field(repr=False)
    lacking: tuple[str, ...]
    """the members whose passwords differ from these; none is set until they agree"""
    is_current: Callable[[], bool]
    on_change: Callable[[Step], None]
    doubtful: frozenset[str] = frozenset()
    """the roles whose stored password may be outdated, and must not replace another"""
    drops: tuple[Drop, ...] = ()
    unlogged: dict[ObjectPath, str | None] = field(default_factory=dict)
    """the identities of further objects to drop, which only this process knows; the round looks up each None"""
    keeps_passwords: bool = False
    """a password that this cluster did not generate is wanted, as after `bootstrap --keep-passwords`"""
    ended: list[Drop] = field(default_factory=list)
    kept: set[str] = field(default_factory=set)
    """the keys with `absent: true` whose object may not be dropped"""
    failures: dict[str, str] = field(default_factory=dict)
    without_password: set[str] = field(default_factory=set)
    """the roles for which the caller has to generate one"""
    password_removed: set[str] = field(default_factory=set)
    """the roles whose stored password the caller has to forget"""
    awaits_passwords: bool = False
    preloaded: str | None = None
    open_to_all: tuple[str, ...] = ()

    def run(self, own_database: str) -> None:
        """Raises OutdatedError. Citus sends a change of a role to the workers only from one of its databases."""
        citus = self.policy.citus
        try:
            with self._connect(citus.databases[0] if citus and not citus.group else own_database) as session:
                if pids := catalog.earlier_statements(session):
                    raise PostgresError(f"an earlier statement is still running in process {pids[0]}")
                self.preloaded = session.column("SHOW shared_preload_libraries")[0]
                self._identify(session)
                self._withdraw(session)
                self._in_cluster(session)
                self._verify_drops(session)
        except PostgresError as error:
            self.failures[EVERYTHING] = reason(error)

    def _connect(self, database: str) -> closing[PrimarySession]:
        return closing(PrimarySession(database, {**self.target, "application_name": "appliance declared"}, _OPTIONS))

    def _identify(self, session: PrimarySession) -> None:
        for path in [path for path, identity in self.unlogged.copy().items() if identity is None]:
            self.unlogged[path] = ""  # a later attempt could find another object
            try:
                self.unlogged[path] = catalog.identity(session, self._connect, path)
            except PostgresError as error:
                self.failures[".".join(path)] = reason(error)

    def _verify_drops(self, session: PrimarySession) -> None:
        self.ended = [drop for drop in self.drops if self._is_gone(session, drop.path, drop.identity)]
        for path, identity in self.unlogged.copy().items():
            if identity and self._is_gone(session, path, identity):
                self.unlogged.pop(path, None)

    def _is_gone(self, session: PrimarySession, path: ObjectPath, identity: str) -> bool:
        with suppress(PostgresError):  # a database that cannot be opened is among the failures already
            return catalog.identity(session, self._connect, path) != identity
        return False

    def _spares(self, session: PrimarySession, step: Step) -> bool:
        """Check the identity just before each drop, because the statement can only name its object."""
        found = catalog.identity(session, self._connect, step.drops)
        if not found:
            return True
        if found in {self.unlogged.get(step.drops), *(d.identity for d in self.drops if d.path == step.drops)}:
            return False
        self.kept.add(".".join(step.drops))
        return True

    def _withdraw(self, session: PrimarySession) -> None:
        """Take access away before anything else, which may fail or take long."""
        roles = self.policy.roles
        self._settle(session, lambda: rules.withdrawal_steps(roles, catalog.roles(session)))
        for name in sorted(name for name, role in roles.items() if role.absent):
            if not self._spares(session, Step(f"roles.{name}", "", drops=("roles", name))):
                session.ask(_END_SESSIONS, name)

    def _in_cluster(self, session: PrimarySession) -> None:
        roles, databases = self.policy.roles, self.policy.databases
        self._settle(session, lambda: rules.role_steps(roles, catalog.roles(session)))
        self._settle(session, lambda: self._password_steps(catalog.verifiers(session)))
        self._settle(session, lambda: rules.membership_steps(roles, catalog.roles(session), catalog.grants(session)))
        if any(role.default_role or role.parameters for role in roles.values()):
            self._settle(session, lambda: rules.setting_steps(roles, catalog.role_settings(session)))
        self._settle(session, lambda: rules.database_steps(databases, catalog.databases(session)))
        self._grant_access(session)
        self.open_to_all = rules.open_to_all(databases, catalog.access(session))
        self._identify(session)
        for name, (found, _) in sorted(catalog.databases(session).items()):
            if name in databases and (databases[name].schemas or databases[name].extensions):
                try:
                    self._in_database(name, databases[name], found.owner or "")
                except PostgresError as error:
                    self.failures.setdefault(f"databases.{name}", reason(error))
        in_use = catalog.databases_in_use(session)
        self._settle(session, lambda: rules.drop_steps(("databases",), databases, catalog.databases(session), in_use))
        self._settle(session, lambda: rules.drop_steps(("roles",), roles, catalog.roles(session)))
        verifiers = catalog.verifiers(session)
        unwanted = (name for name, role in roles.items() if role.absent or role.password == NO_PASSWORD)
        self.password_removed |= {name for name in unwanted if not verifiers.get(name)}

    def _grant_access(self, session: PrimarySession) -> None:
        """Citus sends a GRANT on a database to the workers only from a session in that database.

        So a step that fails there is not tried from another one, where it would succeed on the coordinator alone.
        """
        others = dict(self.policy.databases)
        distributed = self.policy.citus.databases if self.policy.citus is not None else ()
        for name, (found, _) in catalog.databases(session).items():
            if name in distributed and name in others and found.connection_limit != rules.UNFINISHED:
                wanted = {name: others.pop(name)}
                try:
                    with self._connect(name) as own:
                        self._settle_access(own, wanted)
                except PostgresError as error:
                    self.failures.setdefault(f"databases.{name}", reason(error))
        self._settle_access(session, others)

    def _settle_access(self, session: PrimarySession, databases: Mapping[str, Database]) -> None:
        self._settle(session, lambda: rules.access_steps(databases, catalog.access(session), self.policy.roles))

    def _in_database(self, name: str, wanted: Database, owner: str) -> None:
        key, path = f"databases.{name}", ("databases", name)
        with self._connect(name) as session:
            self._settle(session, lambda: rules.schema_steps(key, wanted, owner, catalog.schemas(session)))
            self._settle(session, lambda: rules.extension_steps(path, wanted, catalog.extensions(session)))
            self._settle(
                session, lambda: rules.drop_steps((*path, "schemas"), wanted.schemas, catalog.schemas(session))
            )

    def _password_steps(self, verifiers: Mapping[str, str]) -> Iterator[Step]:
        for name, role in self.policy.roles.items():
            written, password = verifiers.get(name), self.passwords.get(name)
            is_kept = self.keeps_passwords and bool(written) and password is None
            if role.password == NO_PASSWORD and written:
                yield rules.password_step(name, None)
            elif role.password != GENERATED or written is None or is_kept or (password and shows(written, password)):
                continue
            elif obstacle := self._password_obstacle(name, written):
                yield Step(f"roles.{name}.password", "set the password", obstacle=obstacle)
            else:
                yield rules.password_step(name, verifier(self.passwords[name]))

    def _password_obstacle(self, name: str, written: str) -> str:
        if self.lacking:
            self.awaits_passwords = True
            return f"the primary and {', '.join(self.lacking)} do not have the same passwords yet"
        if name in self.passwords and not (written and name in self.doubtful):
            return ""
        if written:  # applications may use it, for example after an adoption or the promotion of a standby cluster
            self.password_removed.add(name)
            command = f"appliance passwords rotate --user {shlex.quote(name)}"
            return f"the role has one that this cluster did not generate; replace it with `{command}`"
        self.awaits_passwords = True
        self.without_password.add(name)
        return "it is not stored in credentials.json yet"

    def _settle(self, session: PrimarySession, plan: Callable[[], Iterable[Step]]) -> None:
        """Repeat while statements succeed, because one may allow another. A step that is still due has failed."""
        done: set[tuple[str, str]] = set()
        while True:
            failures, before = dict[str, str](), set(done)
            for step in list(plan()):
                if step.drops and self._spares(session, step):
                    continue
                repeats = "the statement had no lasting effect" if (step.key, step.action) in before else ""
                if error := step.obstacle or repeats or self._execute(session, step):
                    failures[step.key] = f"cannot {step.action}: {error}"
                else:
                    done.add((step.key, step.action))
            if done == before:
                self.failures |= failures
                return

    def _execute(self, session: PrimarySession, step: Step) -> str:
        if not self.is_current():
            raise OutdatedError
        try:
            with catalog.path_for_triggers(session):
                ask_long(session.wire, step.sql)
        except PostgresError as error:
            if session.wire.closed:
                raise PostgresError(f"cannot {step.action} ({step.key}): {reason(error)}") from error
            return reason(error)
        if name := step.creates_database:  # it has only what its template has, such as the schema public
            self.unlogged |= dict.fromkeys(absent_paths({}, {name: self.policy.databases[name]}))
        self.on_change(step)
        return ""
