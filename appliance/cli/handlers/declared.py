"""The part of `config`, `dsn` and `passwords rotate` that concerns declared roles and databases."""

import copy
import shlex
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from appliance.cli.client.api import Client, cluster_if_known
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.progress import waiting
from appliance.cluster.config import Policy, read_policy
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.declared import secret_access
from appliance.cluster.declared.policy import SETTINGS, absent_in, newly_absent
from appliance.cluster.declared.values import ACTS_ONCE, REDECLARE, Role

_WAIT_S = 60.0
_POLL_S = 0.1
_MAY_CONNECT = "SELECT has_database_privilege($1, $2, 'CONNECT')"
_REPLAY_S = 2.0
"""A standby may not have replayed a new grant yet."""


def _declarations(document: Mapping[str, object]) -> Policy:
    """Return none for an invalid document, which the Raft leader refuses with the cause."""
    with suppress(ConfigError):
        return read_policy({key: document[key] for key in SETTINGS if key in document})
    return Policy()


def read_declarations(client: Client) -> Policy:
    answer = client.get("/api/v1/config")
    if not answer.ok:
        raise CommandError(Code.FAILED, f"{answer.endpoint.shown}: HTTP {answer.status}: {answer.text('detail')}")
    return _declarations(answer.body["document"])


def dropped_by(old: Mapping[str, object], new: Mapping[str, object]) -> list[str]:
    return sorted(map(".".join, newly_absent(old, new)))


def new_warnings(old: Mapping[str, object], new: Mapping[str, object]) -> list[str]:
    known = secret_access.warnings(_declarations(old).roles)
    found = secret_access.warnings(_declarations(new).roles)
    return [f"Warning: {each}; {secret_access.REMEDY}." for each in found if each not in known]


def without_old_drops(present: Mapping[str, object], earlier: Mapping[str, object]) -> Mapping[str, object]:
    """Remove the `absent` entries that a rollback would bring back. They were set for the objects of that time."""
    document = copy.deepcopy(earlier)
    for path in newly_absent(present, earlier):
        parent: Any = document
        for part in path[:-2]:
            parent = parent[part]
        del parent[path[-2]][path[-1]]
        if not parent[path[-2]]:
            del parent[path[-2]]
    return document


def refuse_repeated_drops(client: Client, given: Mapping[str, object]) -> None:
    """Fail with exit code 4 if these settings ask to drop an object that their existing entry no longer applies to."""
    keys = set(map(".".join, absent_in(given)))
    view = client.cluster().get("declared") if keys else None
    if kept := ", ".join(sorted(keys.intersection((view or {}).get("kept", ())))):
        raise CommandError(Code.REFUSED, f"{kept}: is already declared absent, and {ACTS_ONCE}; {REDECLARE}")


def repeated_drops(present: Mapping[str, object], given: Mapping[str, object]) -> list[str]:
    """Return a note for each `absent` entry that is given again."""
    repeated = sorted(map(".".join, absent_in(present) & absent_in(given)))
    return [f"{key}: is already declared absent, which does not drop a later object of that name" for key in repeated]


@waiting("applying the roles and databases")
def outcome(client: Client, old: Mapping[str, object], new: Mapping[str, object], version: int) -> list[str]:
    """Wait until the primary has applied changed declarations. Return the lines to print, or raise CommandError."""
    if _declarations(new) in (_declarations(old), Policy()):
        return []
    until_s, stored, why = time.monotonic() + _WAIT_S, f"version {version} is stored", "no member has reported it"
    while time.monotonic() < until_s:
        view = cluster_if_known(client)
        match view["declared"] if view and view["config_version"] >= version else {}:
            case None:
                return []
            case {"state": "current", "kept": [*kept]} if kept:
                if missed := ", ".join(key for key in dropped_by(old, new) if key in kept):
                    raise CommandError(Code.FAILED, f"{stored}, but {missed} was not dropped: {ACTS_ONCE}; {REDECLARE}")
                return [f"✓ the roles and databases match it, except {', '.join(kept)}: kept, because {ACTS_ONCE}"]
            case {"state": "current"}:
                return ["✓ the roles and databases match it"]
            case {"state": "suspended", "detail": detail}:
                return [f"  the roles and databases are not applied for now: {detail}"]
            case {"state": "failed", "failures": failures}:
                lines = [f"{each['key']}: {each['error']}" for each in failures]
                lines += view["declared"].get("not_preloaded", ())
                raise CommandError(Code.FAILED, f"{stored}, but the primary cannot apply all of it, and retries", lines)
            case {"detail": detail}:
                why = detail
            case _:
                pass
        time.sleep(_POLL_S)
    raise CommandError(
        Code.UNKNOWN, f"{stored}, but its roles and databases are pending: {why}; see `appliance status`"
    )


def database_of(policy: Policy, user: str) -> str:
    """Return the declared database that the role owns, or else one of its groups; empty if there is none."""
    groups = [name for name, each in policy.roles.get(user, Role()).member_of.items() if not each.absent]
    for owners in ([user], groups):
        owned = [name for name, database in policy.databases.items() if database.owner in owners]
        if len(owned) > 1:
            raise CommandError(Code.USAGE, f"{user} has the databases {', '.join(owned)}; choose one with --dbname")
        if owned:
            return owned[0]
    return ""


def expect_connect_privilege(configs: Sequence[Path], user: str, database: str) -> None:
    """Fail with exit code 4 if this host's PostgreSQL shows that the role cannot connect to the database."""
    from appliance.cli.client.node_file import load
    from appliance.postgres.client.monitor import Monitor
    from appliance.postgres.util.errors import PostgresError

    for section in (load(path).postgresql for path in configs):
        with suppress(PostgresError), closing(Monitor(section.socket_dir, section.port)) as monitor:
            until_s = time.monotonic() + _REPLAY_S
            while monitor.execute(_MAY_CONNECT, [user, database])[0][0] != "t":
                if time.monotonic() > until_s:
                    fix = f"appliance config set {shlex.quote(f'databases.{database}.connect.{user}={{}}')}"
                    hint = f"choose another database with --dbname, or admit it with `{fix}`"
                    raise CommandError(Code.REFUSED, f"{user} cannot connect to {database}; {hint}")
                time.sleep(_POLL_S)
            return
