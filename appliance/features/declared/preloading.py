"""Say which declared extensions lack their preloaded library, and how to load it."""

from collections.abc import Iterator, Mapping

from appliance.cluster.config import Policy
from appliance.postgres.config.preload import PARAMETER, commands_to_load, missing_libraries


def declared_extensions(policy: Policy) -> list[str]:
    databases = (database for database in policy.databases.values() if not database.absent)
    return sorted({name for each in databases for name, extension in each.extensions.items() if not extension.absent})


def configured_libraries(policy: Policy) -> str:
    return policy.with_citus(policy.parameters_of(in_recovery=False)).get(PARAMETER, "")


def not_preloaded(policy: Policy, running: Mapping[str, str], after_restart: Mapping[str, str]) -> Iterator[str]:
    """Both mappings have the value of `shared_preload_libraries` by member, as far as it is known."""
    extensions = declared_extensions(policy)
    lacking = [name for name in extensions if any(missing_libraries([name], value) for value in running.values())]
    if not lacking:
        return
    members = sorted(name for name, value in running.items() if missing_libraries(lacking, value))
    configured = configured_libraries(policy)
    # Without a value in the configuration, the new one must keep what the server has from its own files.
    way = f"run {commands_to_load(lacking, configured or running[members[0]])}"
    overridden = [name for name in members if missing_libraries(lacking, after_restart.get(name, running[name]))]
    if overridden and not missing_libraries(lacking, configured):
        way = f"remove the {PARAMETER} that node.yml or ALTER SYSTEM sets on {', '.join(overridden)}, then {way}"
    yield f"{', '.join(lacking)}: needs preloading, which is not in force on {', '.join(members)}; {way}"
