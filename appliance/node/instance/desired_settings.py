"""Derive PostgreSQL's settings from node.yml, the cluster state and the last observation. Nothing is written here."""

import zlib
from collections.abc import Mapping

from appliance.cluster import spelling, synchronous
from appliance.cluster.archive_replay.sources import replayed_timeline
from appliance.cluster.config import Policy
from appliance.cluster.config_parsers import duration_s
from appliance.cluster.names import slot_name
from appliance.cluster.records import Change, HistoryEntry
from appliance.cluster.standby.values import SOURCE, StandbyStage
from appliance.cluster.state import ClusterState
from appliance.cluster.values import SyncSet
from appliance.config.model import NodeConfig
from appliance.frozen import frozen, replace
from appliance.ha.agent.sync_apply import NOT_APPOINTED, to_load, waits_for
from appliance.ha.agent.upstream import may_fetch, restores
from appliance.ha.model.backup.archive_search import RETRY_S
from appliance.ha.model.disk.storage import Room
from appliance.ha.model.observation import Alert, FailedStart
from appliance.ha.slots.members import DECODES_ON_DEMAND
from appliance.ha.slots.sites import with_feedback
from appliance.node.instance.archive_settings import archive_parameters, replay_command, restore_command
from appliance.node.instance.citus_access import Access
from appliance.node.instance.connections import Connections
from appliance.node.instance.installation import Installation
from appliance.postgres.client import local_confirmer
from appliance.postgres.config.check_values import check_values
from appliance.postgres.config.settings import (
    NOBODY,
    STANDBY_SIGNAL,
    Settings,
    standby_names,
    version_defaults,
)
from appliance.postgres.config.ssl import Certificate
from appliance.postgres.datadir.logical_slots import logical_slots
from appliance.postgres.wal import archive

_FORGOTTEN = "10min"
"""As long as an offline standby holds back vacuum; see XminWatch."""


@frozen
class Conditions:
    """What the last observation means for the next start or reload."""

    room: Room = Room()
    """The restrictions that follow from the free disk space."""
    admits: bool = True
    """Whether applications may connect (R5a)."""
    standby_admits: bool = True
    """The same for a start as a standby (R21)."""
    confirms_locally: bool = False
    """Whether the node's own replication client stands in for an empty synchronous set (R8)."""
    fetches_wal: bool = False
    """Whether the standby takes missing WAL from the backup repository (R15)."""
    failed_start: FailedStart | None = None
    disk_is_full: bool = False
    pledge: int = 0
    """The last primary election to which this member has pledged (R6)."""


def _names(wanted: SyncSet | None, state: ClusterState) -> str:
    if wanted is None:
        return NOBODY
    known = synchronous.standby_names(state)
    names = (known.get(member, member) for member in wanted.order or sorted(wanted.members))
    return standby_names(wanted.k, names, by_priority=bool(wanted.order))


def _milliseconds(duration: object) -> str:
    """A bare number in a tag is seconds, but PostgreSQL would read it as milliseconds."""
    return f"{round(1000 * duration_s('apply_delay', spelling.quantity(duration)))}ms"


class DesiredSettings:
    """Changed by the control loop only."""

    def __init__(self, config: NodeConfig, installation: Installation, connections: Connections, citus: Access) -> None:
        self._config = config
        self._installation = installation
        self._connections = connections
        self._citus = citus
        self._data_dir = config.postgresql.data_dir
        self.parameters: Mapping[str, str] = config.postgresql.parameters
        """This node's own parameters, which override the cluster's."""
        self.conditions = Conditions()

    def settings(self, state: ClusterState, policy: Policy, upstream: str) -> Settings:
        """Return the desired settings. `upstream` is a member's name, SOURCE, or empty for none."""
        if upstream == SOURCE:
            return self._of_standby_leader(state, policy)
        section, sync = self._config.postgresql, to_load(state, self._config.name)
        in_recovery = (self._data_dir / STANDBY_SIGNAL).exists()
        kept = {"wal_level": "logical"} if self.needs_logical(policy) else {}
        member = state.members.get(self._config.name)
        late = member.tags.get("apply_delay") if member is not None else None
        delay = {"recovery_min_apply_delay": _milliseconds(late)} if late else {}
        standby = state.standby
        if (
            not late
            and standby is not None
            and standby.stage is StandbyStage.FOLLOWING
            and standby.source.apply_delay_s
        ):
            # A cascading standby is not delayed by its upstream, so every member gets the setting.
            delay = {"recovery_min_apply_delay": _milliseconds(standby.source.apply_delay_s)}
        archiving = archive_parameters(self._config, state, policy, self.configured(policy))
        parameters = {
            **read_defaults(state, self._config.name, in_recovery=in_recovery),
            **self._installation.configuration.usable(policy, self.configured(policy)),
            **kept,
            **delay,
            **archiving,
        }
        parameters |= self._installation.logical.parameters(state, policy, parameters, in_recovery=in_recovery)
        if in_recovery and state.upgrade is not None and state.upgrade.gated:
            parameters["wal_retrieve_retry_interval"] = "50ms"  # the primary is starting, and clients wait for both
        restore = ""
        if upstream and state.appointment is not None and restores(state, policy, self._config.name):
            upstream, restore = "", archive.filtered(policy.restore_command, state.appointment.timeline)
        elif upstream and state.appointment is not None and self.conditions.fetches_wal and may_fetch(state, policy):
            fetch = restore_command(self._config, state, policy)
            restore = fetch and archive.filtered(fetch, state.appointment.timeline)
        elif (timeline := replayed_timeline(state, self._config.name, self.conditions.pledge)) is not None:
            restore = archive.filtered(replay_command(self._config, state, policy), timeline)
            parameters |= {"recovery_min_apply_delay": "0", "wal_retrieve_retry_interval": f"{RETRY_S}s"}
            # The log names a record that fails. In the prefix, the names of a refused login could imitate that.
            parameters |= {"log_error_verbosity": "default", "lc_messages": "C", "log_line_prefix": "%m [%p] %q-@- "}
        settings = Settings(
            cluster_name=self._config.name,
            port=section.port,
            unix_socket_dir=section.socket_dir,
            listen=",".join(section.listen_hosts),
            parameters={**version_defaults(self._installation.binaries.major), **parameters},
            hba=policy.hba_of(in_recovery=in_recovery),
            ident=policy.ident_of(in_recovery=in_recovery),
            primary_conninfo=self._connections.conninfo(state, upstream) if upstream else "",
            primary_slot_name=slot_name(self._config.name) if upstream else "",
            restore_command=restore,
            synchronous_standby_names=self.sync_names(state, in_recovery=in_recovery),
            sync_version=sync.version if sync is not None else NOT_APPOINTED,
            config_version=state.config.version if self._installation.configuration.last_good.parameters is None else 0,
            votes=self._may_win(state) and state.standby_leader is None,
            certificate=self.certificate(),
            slot_wal_mb=self.conditions.room.slot_wal_mb,
            refuses_writes=self.conditions.room.refuses_writes,
            admits=self.conditions.admits,
            serves_kept=state.upgrade is not None and state.upgrade.current is not None,
            source_roles=self._source_roles(state),
            query_ids=policy.activity.enabled,
            last_loss=last_loss(state),
        )
        if policy.citus is None:
            return settings
        return self._citus.completed(settings, state, policy.citus, in_recovery=in_recovery)

    def sync_names(self, state: ClusterState, *, in_recovery: bool) -> str:
        """Return the desired synchronous_standby_names. This reads no file."""
        awaited = waits_for(state, self._config.name, in_recovery=in_recovery)
        if awaited is not None and awaited.k == 0 and self.conditions.confirms_locally:
            return local_confirmer.STANDBY_NAMES
        return _names(awaited, state)

    def _of_standby_leader(self, state: ClusterState, policy: Policy) -> Settings:
        standby, appointment, address = state.standby, state.appointment, self._installation.source.address
        assert standby is not None
        assert appointment is not None
        settings, source = self.settings(state, policy.of_standby_leader(), ""), with_feedback(state, standby.source)
        restore = source.restore_command if standby.adopted else ""
        cleanup = {"archive_cleanup_command": source.archive_cleanup_command} if source.archive_cleanup_command else {}
        hurry = {"wal_retrieve_retry_interval": "200ms"} if standby.stage is StandbyStage.DRAINING else {}
        return replace(
            settings,
            parameters={**settings.parameters, **cleanup, **hurry},
            primary_conninfo=self._installation.source.login.conninfo(address) if address else "",
            primary_slot_name=source.slot if address else "",
            restore_command=restore and archive.filtered(restore, appointment.timeline),
        )

    def _source_roles(self, state: ClusterState) -> tuple[str, ...]:
        login = self._installation.source.login
        uses = state.standby is not None and state.site is None and self._config.source_login is not None
        return tuple(filter(None, (login.user, login.rewind_user))) if uses else ()

    def configured(self, policy: Policy) -> Mapping[str, str]:
        in_recovery = (self._data_dir / STANDBY_SIGNAL).exists()
        own = {name.lower(): value for name, value in self.parameters.items()}
        return policy.with_citus({**policy.parameters_of(in_recovery=in_recovery), **own})

    def configuration_alerts(self, policy: Policy, *, all_in_force: bool) -> tuple[Alert, ...]:
        self._installation.configuration.last_good.observe(self.configured(policy), all_in_force=all_in_force)
        return tuple(self._installation.configuration.alerts(policy, self.configured(policy)))

    def check_parameters(self, parameters: Mapping[str, str], state: ClusterState, policy: Policy) -> None:
        """Raise SettingsError for invalid parameters: one unknown name would block every reload. Thread-safe."""
        if parameters != self.parameters:
            check_values(self._installation.binaries, replace(self.settings(state, policy, ""), parameters=parameters))

    def _may_win(self, state: ClusterState) -> bool:
        """Return whether this member may become primary, automatically or at an operator's request."""
        member = state.members.get(self._config.name)
        kept_out = member is not None and (member.nofailover or member.maintenance is not None)
        chosen = state.election.target if state.election is not None else state.primary
        return not kept_out or chosen == self._config.name

    def needs_logical(self, policy: Policy) -> tuple[str, ...]:
        """Return the logical slots that would keep PostgreSQL from starting with the configured wal_level."""
        configured = {**policy.parameters, **self.parameters}
        levels = [value.lower() for name, value in configured.items() if name.lower() == "wal_level"]
        starts = levels[-1:] == ["logical"] or self._installation.binaries.major >= DECODES_ON_DEMAND
        return () if starts else logical_slots(self._data_dir)

    def certificate(self) -> Certificate | None:
        """Return the certificate with the current version of its files; None without TLS."""
        if (tls := self._config.tls) is None or (served := self._config.server_tls) is None:
            return None
        client_ca = self._config.postgresql.client_ca
        return Certificate.found(tls.ca, served.cert, served.key, required=tls.required, client_ca=client_ca)


def read_defaults(state: ClusterState, member: str, *, in_recovery: bool) -> dict[str, str]:
    """Keep vacuum from cancelling the queries of a router's read port. Configured values override these."""
    has_routers = any(not token.revoked for token in state.router_tokens)
    if not in_recovery or not has_routers or state.standby is not None or not _passes_on_reads(state, member):
        return {}
    return {"hot_standby_feedback": "on", "idle_in_transaction_session_timeout": _FORGOTTEN}


def _passes_on_reads(state: ClusterState, name: str) -> bool:
    """Return whether the member serves reads, or is the upstream of one that does."""
    own = (each for each in state.members.values() if name in {each.name, each.tags.get("replicatefrom")})
    return any(each.serves_reads for each in own)


def last_loss(state: ClusterState) -> str:
    """Name the last change of primary that may have undone commits; empty if there is none. See losses.c."""
    losses = [(entry.epoch, entry.at) for entry in state.history if _may_have_lost(entry)]
    if not losses and not state.recovery.number:
        return ""
    name = repr((losses[-1:], state.recovery.number))  # the history can lack the commits before a quorum recovery
    return f"{zlib.crc32(name.encode()) | 1:x}"


def _may_have_lost(entry: HistoryEntry) -> bool:
    if entry.change is not Change.FAILOVER:
        return entry.lost is not None
    is_promotion_of_site = not entry.previous
    return entry.lost is not None or is_promotion_of_site or entry.facts is None or not entry.facts.synchronous
