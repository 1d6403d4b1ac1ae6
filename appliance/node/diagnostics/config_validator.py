"""Test a new cluster configuration with the local PostgreSQL.

The Raft leader requests this from the data nodes before it proposes the change.
"""

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from appliance.cluster.config import Policy, read_policy
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.standby.values import Source
from appliance.config.model import NodeConfig
from appliance.config.pg_parameters import basebackup_problems, citus_problems
from appliance.node.runtime.rpc import Examine, Examined
from appliance.node.source import hosts
from appliance.node.source.login import login_of, refresh_passwords
from appliance.postgres.config.check_settings import needing_restart, objections
from appliance.postgres.config.settings import DEFAULTS, Settings, same_value
from appliance.postgres.config.ssl import INSTEAD, Certificate, ignored_parameters, relative_files
from appliance.postgres.datadir.directory import inspect
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError


class ConfigValidator:
    """Callable from any thread. A test takes a second or two and does not affect the running PostgreSQL."""

    def __init__(
        self, config: NodeConfig, binaries: Callable[[], Binaries], own: Callable[[], Mapping[str, str]]
    ) -> None:
        """`own` returns this node's local parameters as of the last reload. A major upgrade changes `binaries`."""
        self._own = own
        self._config = config
        self._binaries = binaries

    def answer(self, question: Examine) -> Examined:
        try:
            policy, before = read_policy(question.document), read_policy(question.before)
            if unable := citus_problems(self._binaries(), self._config, policy):
                return Examined(self._binaries().version, unable)
            found = dict.fromkeys((*self._role_parameter_problems(policy), *self._objections(policy, before)))
            found |= dict.fromkeys(basebackup_problems(self._binaries(), policy.basebackup))
            found |= dict.fromkeys(self._ignored(policy, before))
            if policy.source is not None and policy.source != before.source:
                found |= dict.fromkeys(_source_problems(self._config, self._binaries(), policy.source))
            return Examined(self._binaries().version, tuple(found), restart=self._restart(policy, before))
        except ConfigError as error:
            return Examined(self._binaries().version, error.problems)
        except (PostgresError, OSError) as error:
            return Examined(self._binaries().version, untried=str(error))

    def _objections(self, policy: Policy, before: Policy) -> Iterator[str]:
        """Test the settings for a primary, and also for a standby if they differ."""
        place, segment_mb = self._config.state_dir, self._config.initdb.wal_segsize
        alike = all(
            self._settings(each, in_recovery=False) == self._settings(each, in_recovery=True)
            for each in (policy, before)
        )
        for in_recovery in (False,) if alike else (False, True):
            new, old = (self._settings(each, in_recovery=in_recovery) for each in (policy, before))
            yield from objections(self._binaries(), place, new, old, segment_mb)
        if (leader := policy.of_standby_leader()) != policy:
            new, old = (self._settings(each, in_recovery=True) for each in (leader, before.of_standby_leader()))
            yield from objections(self._binaries(), place, new, old, segment_mb)

    def _ignored(self, policy: Policy, before: Policy) -> Iterator[str]:
        """Reject a new value that would have no effect. An old one does not block other changes."""
        for in_recovery in (False, True) if self._config.tls is not None else ():
            old, new = (each.parameters_of(in_recovery=in_recovery) for each in (before, policy))
            for name in ignored_parameters(new):
                if old.get(name) != new[name]:
                    yield f"postgresql.parameters.{name}: has no effect on a member with `tls`; {INSTEAD}"

    def _settings(self, policy: Policy, *, in_recovery: bool) -> Settings:
        given = _lower({**policy.parameters_of(in_recovery=in_recovery), **self._own()})
        own = {**self._own(), **relative_files(given, self._config.postgresql.data_dir)}
        return trial_settings(self._config, policy, own, in_recovery=in_recovery)

    def _role_parameter_problems(self, policy: Policy) -> Iterator[str]:
        """Reject role-specific parameters that need a restart, because a promotion does not restart PostgreSQL."""
        for role in ("primary", "standby", "standby_leader"):
            given: Mapping[str, str] = getattr(policy, f"parameters_{role}")
            for name in sorted({name.lower() for name in given} & needing_restart(self._binaries())):
                yield (
                    f"postgresql.parameters_{role}.{name}: needs a PostgreSQL restart, but a member that becomes"
                    f" {role} is not restarted for it; set it under postgresql.parameters"
                )

    def _restart(self, policy: Policy, before: Policy) -> tuple[str, ...]:
        """Return the changed parameters that need a restart."""
        changed = _changed(before.parameters, policy.parameters) - _lower(self._own()).keys()
        return tuple(sorted(changed & needing_restart(self._binaries())))


def trial_settings(config: NodeConfig, policy: Policy, parameters: Mapping[str, str], *, in_recovery: bool) -> Settings:
    """Build the settings. Parameters in node.yml override the cluster configuration."""
    own, tls = config.postgresql, config.tls
    return Settings(
        config.name,
        own.port,
        Path(),
        parameters=policy.with_citus({**policy.parameters_of(in_recovery=in_recovery), **_lower(parameters)}),
        hba=policy.hba_of(in_recovery=in_recovery),
        ident=policy.ident_of(in_recovery=in_recovery),
        certificate=None if tls is None else Certificate(tls.ca, tls.cert, tls.key),
    )


def _lower(parameters: Mapping[str, str]) -> dict[str, str]:
    return {name.lower(): value for name, value in parameters.items()}


def _changed(before: Mapping[str, str], after: Mapping[str, str]) -> set[str]:
    old, new = _lower(before), _lower(after)
    differing = {name for name in old.keys() & new.keys() if old[name] != new[name]}
    respelled = {name for name in differing & DEFAULTS.keys() if same_value(name, old[name], new[name])}
    return (old.keys() ^ new.keys()) | (differing - respelled)


def _source_problems(config: NodeConfig, binaries: Binaries, source: Source) -> Iterator[str]:
    """Require one host with this cluster's system identifier and major version. An archive cannot be checked."""
    control = inspect(config.postgresql.data_dir, binaries).control
    try:
        refresh_passwords(config)
        if source.addresses:
            system = control.system_identifier if control is not None else ""
            hosts.choose(login_of(config, binaries.major), source.addresses, system)
    except PostgresError as error:
        yield f"standby_cluster: {error}"
