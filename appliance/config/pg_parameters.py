"""Validate the PostgreSQL parameters in `node.yml` with this host's `postgres` program."""

from collections.abc import Mapping, Sequence

from appliance.cluster.config import read_policy
from appliance.cluster.config_input import ambiguities
from appliance.config.model import NodeConfig
from appliance.postgres.config.check_values import refused_values
from appliance.postgres.util.binaries import Binaries


def refused_locally(binaries: Binaries, config: NodeConfig) -> tuple[str, ...]:
    """Return an error for each local parameter that PostgreSQL rejects. Raises PostgresError if it cannot be run."""
    section = config.postgresql
    refused = _refused(binaries, "postgresql.parameters", section.parameters)
    return (*refused, *basebackup_problems(binaries, section.basebackup))


def basebackup_problems(binaries: Binaries, arguments: Sequence[str]) -> tuple[str, ...]:
    if binaries.major < 15 and any(argument.startswith("--compress=") for argument in arguments):
        return (f"postgresql.basebackup.compress: needs PostgreSQL 15, but this is {binaries.version}; remove it",)
    return ()


def refused_at_bootstrap(binaries: Binaries, config: NodeConfig) -> tuple[str, ...]:
    """Return the errors in `bootstrap.config` that prevent a bootstrap, but not the start of an existing member."""
    document = config.bootstrap.config
    refused = _refused(binaries, "bootstrap.config.postgresql.parameters", read_policy(document).parameters)
    return (*(f"bootstrap.config.{problem}" for problem in ambiguities(document)), *refused)


def _refused(binaries: Binaries, section: str, parameters: Mapping[str, str]) -> tuple[str, ...]:
    if not parameters:
        return ()
    refused = refused_values(binaries, parameters)
    return tuple(
        f"{section}.{name}: {parameters[name]!r} is rejected by PostgreSQL {binaries.version}: {why}"
        for name, why in refused.items()
    )
