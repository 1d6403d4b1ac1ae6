"""The database of a load that is not complete."""

from contextlib import suppress

from appliance.features.backup.jobs.specs import plain_name
from appliance.postgres.client.database import Database
from appliance.postgres.config.settings import DEPUTY_ROLE
from appliance.postgres.util.errors import PostgresError


def staging_name(operation: str) -> str:
    return f"appliance_extract_{plain_name(operation)}"


def drop_staging(server: Database, operation: str) -> None:
    """A statement of a killed job may still be creating it, so that ends first."""
    name = staging_name(operation)
    creating = "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE starts_with(query, $1)"
    server.ask(creating, f"CREATE DATABASE {name} ")
    server.execute("DROP DATABASE IF EXISTS %I WITH (FORCE)", name)
    with suppress(PostgresError):  # the database of another load may depend on it
        server.ask(f"DROP ROLE IF EXISTS {DEPUTY_ROLE}")
