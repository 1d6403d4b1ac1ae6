"""Remove what ties a restored copy to replication that has since moved on."""

from appliance.features.backup.jobs.archived_wal import OWN_BEGIN, OWN_END
from appliance.features.backup.jobs.notes import some
from appliance.features.backup.jobs.user_code import is_spellable, without_event_triggers
from appliance.features.upgrade.current import sql as upgrade
from appliance.frozen import replace
from appliance.postgres.client.database import Database
from appliance.postgres.config import subscriptions
from appliance.postgres.util.errors import PostgresError

_DATABASES = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2"


def detach(server: Database) -> list[str]:
    """Prepare a promoted copy, which has no workers, for production. Return notes for the operator."""
    server, notes = replace(server, encoding="SQL_ASCII"), []
    server.ask("SELECT pg_create_restore_point($1)", OWN_BEGIN)
    for name in filter(is_spellable, server.column(_DATABASES)):
        try:
            remove_upgrade_objects(server.named(name))
        except PostgresError as error:
            notes.append(f"database {name!r} may have the objects {upgrade.NAME} of an earlier upgrade: {error}")
    if names := server.column(subscriptions.DISABLE):
        notes.append(f"subscriptions that start disabled: {some(names)}")
    server.ask("SELECT pg_create_restore_point($1)", OWN_END)
    return notes


def has_upgrade_objects(database: Database) -> bool:
    return bool(
        database.ask("SELECT FROM pg_namespace WHERE nspname = $1", upgrade.NAME) or database.ask(upgrade.SUBSCRIPTION)
    )


def remove_upgrade_objects(database: Database) -> None:
    if has_upgrade_objects(database):
        with without_event_triggers(database) as ask:
            ask("SET lock_timeout = '5s'")  # only a prepared transaction can hold a lock
            ask(upgrade.REMOVE)
            if ask(upgrade.SUBSCRIPTION):
                ask(f"ALTER SUBSCRIPTION {upgrade.NAME} DISABLE")
                ask(f"ALTER SUBSCRIPTION {upgrade.NAME} SET (slot_name = NONE)")
                ask(f"DROP SUBSCRIPTION {upgrade.NAME}")
