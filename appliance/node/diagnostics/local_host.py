"""Describe this host for the table of protections, from its files. It needs no running node."""

from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.ha.model.commit_wait import CommitWait
from appliance.ha.model.protections import Host
from appliance.postgres.config import modules
from appliance.postgres.util.binaries import find, find_for
from appliance.postgres.util.errors import PostgresError


def local_host(config: NodeConfig) -> Host:
    if config.role is NodeRole.WITNESS:
        return Host(config.name, config.setup)
    return Host(config.name, config.setup, CommitWait(problem=module_problem(modules.COMMIT_WAIT, config)))


def module_problem(name: str, config: NodeConfig | None) -> str:
    """Return why this host's PostgreSQL could not load a module; empty if it could."""
    try:
        if config is None:
            return modules.why_unusable(name, find(None))
        section = config.postgresql
        binaries = find_for(section.data_dir, section.bin_dir, section.bin_dirs)
    except PostgresError as error:
        return str(error)
    return modules.why_unusable(name, binaries)
