"""Create, clone and rewind the data directory, and discard the directories that it replaced."""

from contextlib import suppress

from appliance.cluster.config import Policy, read_policy
from appliance.cluster.names import slot_name
from appliance.cluster.sites.roles import peer_source
from appliance.cluster.standby.values import SOURCE
from appliance.cluster.state import ClusterState
from appliance.cluster.zones.values import ZoneLoss
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.ha.agent.replacement import has_consent
from appliance.ha.model.observation import LostSeen
from appliance.node.instance.archive_settings import restore_command
from appliance.node.instance.connections import Connections
from appliance.node.instance.desired_settings import DesiredSettings
from appliance.node.instance.installation import Installation
from appliance.node.instance.jobs import Jobs
from appliance.node.instance.passwords import Passwords
from appliance.node.runtime.clock import wall_s
from appliance.node.runtime.local_state import new_incarnation
from appliance.node.source import jobs as source_jobs
from appliance.node.source.login import first_credentials
from appliance.postgres.config.credentials import Credentials
from appliance.postgres.datadir.lost import LostRecord, is_claimed, lost, read_record
from appliance.postgres.datadir.swap import discarded, replaced
from appliance.postgres.jobs.specs import Clone, Discard, InitdbOptions, Initialise, Rewind, kind_of


class DirectoryBuilder:
    """Used by the control loop only. Each change runs as a job."""

    def __init__(
        self,
        config: NodeConfig,
        installation: Installation,
        passwords: Passwords,
        connections: Connections,
        desired: DesiredSettings,
        jobs: Jobs,
    ) -> None:
        self._config = config
        self._installation = installation
        self._passwords = passwords
        self._connections = connections
        self._desired = desired
        self._jobs = jobs
        self._data_dir = config.postgresql.data_dir

    def initialise(self, state: ClusterState, policy: Policy) -> None:
        """Start the job for initdb, the roles and a trial start, or for the first copy of a source."""
        source = policy.source or peer_source(state)
        if source is None:
            self._jobs.begin(self.first_directory(state, policy))
            return
        self._use_source_passwords(state)
        first = self._clone(state, "", "", keep_present=False)
        settings, restore = self._desired.settings(state, policy, ""), self._config.bootstrap.restore or ()
        job = source_jobs.SourceJob(first, source, self._installation.source.login, settings, restore)
        self._jobs.launch("initialise", source_jobs.MODULE, source_jobs.encode(job))

    def _use_source_passwords(self, state: ClusterState) -> None:
        if state.site is None:
            self._passwords.keep(first_credentials(self._config))
        elif self._passwords.credentials is None:
            raise ValueError(f"the passwords have not arrived from site {state.site.peer} yet")

    def first_directory(self, state: ClusterState, policy: Policy) -> Initialise:
        """Generate and store the passwords, and describe the first data directory."""
        section = self._config.bootstrap.application
        if state.access.passwords_kept:
            section = None
            self._passwords.forget_application()
        if self._passwords.credentials is None or (
            section is not None and self._passwords.credentials.application is None
        ):
            # Passwords of an earlier attempt may lack the application's. Without a cluster they are not in use yet.
            self._passwords.keep(Credentials.generate(application=section is not None))
        assert self._passwords.credentials is not None
        initdb = self._config.initdb
        return Initialise(
            self._installation.binaries,
            self._data_dir,
            self._passwords.credentials,
            application_role=section.user if section is not None else "",
            application_database=section.database if section is not None else "",
            wal_dir=self._config.postgresql.wal_dir,
            options=InitdbOptions(initdb.locale, initdb.encoding, initdb.wal_segsize, initdb.arguments),
            settings=replace(self._desired.settings(state, policy, ""), refuses_writes=False),
            incarnation=new_incarnation(state.recovery.number),
            post_bootstrap=self._config.bootstrap.post_bootstrap or (),
            restore=self._config.bootstrap.restore or (),
        )

    def clone(
        self,
        state: ClusterState,
        source: str,
        *,
        keep_present: bool,
        loss: ZoneLoss | None = None,
        usable: bool,
        in_place: bool = False,
    ) -> None:
        """Start a base backup. A standby source may have no slot for this member; the primary's retains later WAL."""
        if source == SOURCE and self._passwords.credentials is None:
            self._use_source_passwords(state)
        database = self._connections.database_of(state, source) if state.standby_leader is None else ""
        spec = self._clone(state, self._connections.conninfo(state, source), database, keep_present=keep_present)
        record = LostRecord(loss.operation, loss.fork) if loss is not None and loss.fork is not None else None
        slot = slot_name(self._config.name) if source == state.leader else ""
        spec = replace(spec, consented=has_consent(state, self._config.name))
        if source != SOURCE:  # a standby cluster checks its source when it chooses a host
            spec = replace(spec, system_identifier=state.system_identifier)
        self._begin_copy(state, source, replace(spec, slot=slot, lost=record, usable=usable, in_place=in_place))

    def _clone(self, state: ClusterState, conninfo: str, database: str, *, keep_present: bool) -> Clone:
        return Clone(
            self._installation.binaries,
            self._data_dir,
            conninfo,
            database,
            self._config.postgresql.wal_dir,
            incarnation=new_incarnation(state.recovery.number),
            keep_present=keep_present,
            arguments=(*read_policy(state.config.document).basebackup, *self._config.postgresql.basebackup),
        )

    def rewind(self, state: ClusterState, source: str, timeline: int) -> None:
        self._installation.configuration.repair({})  # pg_rewind runs crash recovery with these files
        database, incarnation = self._connections.database_of(state, source), new_incarnation(state.recovery.number)
        fetch = restore_command(self._config, state, read_policy(state.config.document), prefetch=False)
        self._begin_copy(
            state, source, Rewind(self._installation.binaries, self._data_dir, database, timeline, incarnation, fetch)
        )

    def _begin_copy(self, state: ClusterState, source: str, spec: Clone | Rewind) -> None:
        if source != SOURCE or state.standby is None:
            self._jobs.begin(spec)
            return
        job = source_jobs.SourceJob(spec, state.standby.source, self._installation.source.login)
        self._jobs.launch(kind_of(spec), source_jobs.MODULE, source_jobs.encode(job))

    def replaced_kept_s(self) -> float | None:
        """Return the age in seconds of a replaced directory that is kept or partly removed; None if none (R12)."""
        for copy in (replaced(self._data_dir), discarded(self._data_dir)):
            with suppress(OSError):
                return max(0.0, wall_s() - copy.stat().st_ctime)
        return None

    def discard_replaced(self) -> None:
        self._jobs.begin(Discard(self._data_dir))

    def lost(self) -> LostSeen | None:
        record = read_record(self._data_dir)
        if record is None:
            return None
        place = self._data_dir if is_claimed(self._data_dir) else lost(self._data_dir)
        return LostSeen(record.operation, str(place), record.fork, record.end)

    def discard_lost(self) -> None:
        self._jobs.begin(Discard(self._data_dir, dropped=True))
