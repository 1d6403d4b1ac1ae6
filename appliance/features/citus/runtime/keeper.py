"""Set up the databases of a group's primary, record what its card may offer, and read its part of the report."""

from collections.abc import Callable
from contextlib import closing, suppress

from psycopg import sql

from appliance.cluster.addresses import split_address
from appliance.cluster.citus.commands import NoteGroup
from appliance.cluster.citus.groups import awaits_cleanup, digest, trusted
from appliance.cluster.citus.values import COORDINATOR, Facts
from appliance.features.citus.rules.rows import Address, lists_as_worker
from appliance.features.citus.rules.secondary import choose_secondary, fit_standbys
from appliance.features.citus.runtime import catalog, rebalance
from appliance.features.citus.runtime.duty import Duty, Round, Shared
from appliance.features.citus.runtime.session import Session
from appliance.frozen import replace
from appliance.ha.model.linked.citus import CitusReport
from appliance.node.instance.citus_access import TRUST, Access
from appliance.node.leader.coordinator import Watch
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.client.long_statement import ask_long
from appliance.postgres.util.errors import PostgresError

_EVERY_S = 1.0
_LOGIN_EVERY_S = 30.0
_REPORT_LASTS_S = 10.0
_CREATE_LIMIT_S = 300.0
_VERSION = "SELECT extversion FROM pg_extension WHERE extname = 'citus'"
_END_SESSIONS = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE datname = current_database() AND host(client_addr) = $1 AND application_name ~ '^citus_[a-z_]+ gpid='
  AND wait_event IS DISTINCT FROM 'SyncRep'
"""
_OLDEST_PREPARED = (
    "SELECT coalesce(floor(extract(epoch FROM now() - min(prepared))), 0) FROM pg_prepared_xacts"
    " WHERE starts_with(gid, 'citus_')"
)
_IS_UNFINISHED = (
    "SELECT FROM pg_database WHERE datname = $1 AND NOT datallowconn AND datacl IS NULL AND datconnlimit = -1"
)


class Keeper(Duty):
    name = "set up Citus"

    def __init__(self, shared: Shared, access: Access, own_database: Callable[[], str]) -> None:
        super().__init__(shared)
        self._access = access
        self._own_database, self._unfit, self._opening = own_database, Watch(), Watch()
        self._read: tuple[float, CitusReport | None] = (0.0, None)
        self._primaries: dict[str, set[Address]] = {}
        self._logged_in_s = -_LOGIN_EVERY_S

    @property
    def report(self) -> CitusReport | None:
        read_s, report = self._read
        return report if boottime_s() - read_s < _REPORT_LASTS_S else None

    def rest(self) -> None:
        super().rest()
        self._read = (0.0, None)

    def step(self, now: Round, failures: list[str]) -> float:
        known, heard, trust = now.state.citus.facts, now.status.heard(), digest(trusted(now.state))
        is_fit = known.secondary in fit_standbys(now.state, heard)
        unfit_s = self._unfit.age_s((now.epoch, known.secondary, is_fit), boottime_s()) * (not is_fit)
        secondary = choose_secondary(now.state, heard, unfit_s) if now.policy.secondaries else ""
        facts = replace(known, epoch=now.epoch, secondary=secondary)
        if known.epoch != now.epoch and now.databases:  # clients wait for this, so it comes first
            with self.sessions.attempt(f"database {now.databases[0]}", failures):
                self.shared.propose(NoteGroup(replace(facts, trust=self._log_in(now.databases[0]))))
                return 0.05
            if self._opening.age_s(now.epoch, boottime_s()) < _EVERY_S:  # usually the reload is still to come
                return 0.0
        if not (ready := self._set_up(now, failures)):
            return _EVERY_S
        if len(ready) == len(now.policy.databases):
            facts = replace(facts, restored_timeline=now.state.backups.restored_timeline)
        facts = self._examined(facts, now, [self.sessions[name] for name in sorted(ready)])
        if (known.epoch, known.trust) != (now.epoch, trust) or boottime_s() - self._logged_in_s > _LOGIN_EVERY_S:
            facts = replace(facts, trust=self._log_in(ready[0]))
        if facts != known:
            self.shared.propose(NoteGroup(facts))
        failures += [] if facts.trust == trust else ["PostgreSQL has not loaded the members of all groups"]
        return _EVERY_S

    def _set_up(self, now: Round, failures: list[str]) -> list[str]:
        """Return the databases that work."""
        ready = []
        for database in now.policy.databases:
            with self.sessions.attempt(f"database {database}", failures):
                if database not in now.databases or not self._has_extension(database):
                    self._create(database)
                if awaits_cleanup(now.state):
                    _discard_moves(self.sessions[database])
                ready.append(database)
        return ready

    def _has_extension(self, database: str) -> bool:
        with suppress(PostgresError):
            return bool(self.sessions[database].ask(_VERSION))
        return False

    def _log_in(self, database: str) -> str:
        """Log in as another group would. Return the digest of the groups that PostgreSQL has loaded."""
        config, tls = self.shared.config, self.shared.config.tls
        if tls is None or config.server_tls is None:
            raise PostgresError("node.yml has no `tls` section")
        host, port = split_address(config.postgres_address)
        files = {"sslrootcert": str(config.server_tls.ca), "sslcert": str(tls.cert), "sslkey": str(tls.key)}
        target = {"host": host, "port": str(port), "sslmode": "verify-full", "gssencmode": "disable", **files}
        with closing(Session(config, database, **target)) as session:
            _expect_loaded(session)
            self._logged_in_s = boottime_s()
            return session.column("SELECT current_setting($1)", TRUST)[0]

    def _create(self, database: str) -> None:
        with closing(Session(self.shared.config, self._own_database())) as session:
            _expect_loaded(session)
            session.ask("SET citus.enable_ddl_propagation = off")
            name = sql.Identifier(database).as_string()
            if not session.ask("SELECT FROM pg_database WHERE datname = $1", database):
                ask_long(session.wire, f"CREATE DATABASE {name} ALLOW_CONNECTIONS false")
            if session.ask(_IS_UNFINISHED, database):
                session.ask("BEGIN")
                session.ask(f"REVOKE ALL ON DATABASE {name} FROM public")
                session.ask(f"GRANT CONNECT, TEMPORARY ON DATABASE {name} TO pg_monitor")
                session.ask(f"ALTER DATABASE {name} ALLOW_CONNECTIONS true")
                session.ask("COMMIT")
            # Shards must be able to leave a worker whose nearly full disk has made it read-only.
            session.ask(f"ALTER ROLE CURRENT_USER IN DATABASE {name} SET default_transaction_read_only = off")
        if not self.sessions[database].ask(_VERSION):
            self.sessions[database].ask("CREATE EXTENSION citus", limit_s=_CREATE_LIMIT_S)
            self.shared.events.emit("citus.created", database=database)

    def _follow(self, session: Session, primaries: set[Address]) -> None:
        """End the sessions of a replaced primary. If its host is lost, they keep their locks until TCP gives up."""
        before, resolved = self._primaries.get(session.database, set()), self._access.resolved
        old, new = ({ip for host, _ in each for ip in resolved.get(host, ())} for each in (before, primaries))
        for address in old - new:
            session.ask(_END_SESSIONS, address)
        self._primaries[session.database] = primaries
        if primaries != before:
            self.shared.rows_changed()

    def _examined(self, facts: Facts, now: Round, sessions: list[Session]) -> Facts:
        group = now.policy.group
        coordinates = group == COORDINATOR
        local = {catalog.local_group(session) for session in sessions}
        if other := local - {group, COORDINATOR}:
            raise PostgresError(f"citus.group is {group}, but the data is that of group {min(other)}")
        rows = tuple(row for session in sessions for row in catalog.node_rows(session, with_shards=coordinates))
        jobs = tuple(filter(None, map(catalog.last_job, sessions))) if coordinates else ()
        oldest_s = max(0, int(sessions[0].column(_OLDEST_PREPARED)[0]))
        self._read = boottime_s(), CitusReport(rows if coordinates else (), jobs, oldest_s)
        for session in sessions:
            own = (row for row in rows if row.database == session.database and row.role == "primary")
            self._follow(session, {row.address for row in own})
        return replace(
            facts,
            postgresql=sessions[0].wire.server_version // 10000,
            citus=" and ".join(sorted({version for session in sessions for version in session.column(_VERSION)})),
            databases=tuple(session.database for session in sessions),
            joined=group in local,
            has_data=not coordinates and any(_has_data(session, now) for session in sessions),
            registered=tuple(sorted({row.group for row in rows})) if coordinates else (),
        )


def _has_data(session: Session, now: Round) -> bool:
    """Return whether a worker's database has shards that Citus would drop when it adds the worker."""
    is_listed = lists_as_worker(catalog.node_rows(session), now.policy.group, now.state)
    return catalog.has_data(session, now.policy.group if is_listed else catalog.local_group(session))


def _discard_moves(session: Session) -> None:
    """R27: a move that a restore has made unfinished again would drop what is by now the only copy of its shard."""
    if rebalance.stop(session):
        raise PostgresError("a rebalance from before the restore is being cancelled")
    session.ask("DELETE FROM pg_dist_cleanup")


def _expect_loaded(session: Session) -> None:
    if session.column("SHOW shared_preload_libraries")[0].partition(",")[0] != "citus":
        raise PostgresError("PostgreSQL has not loaded Citus; run `appliance restart --pending --rolling`")
