"""Check a running PgBouncer for what drivers need, and for updates that it lacks."""

import re
from collections.abc import Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import assert_never

from appliance.node.routing.console import Console
from appliance.node.routing.pgbouncer_updates import (
    LISTS_VALID_DAYS,
    ROLE_ADVISORY,
    ROLE_ADVISORY_FIXED,
    Update,
    is_patched,
    update_for,
)
from appliance.node.routing.pgbouncer_version import Version, parse_version, why_untested
from appliance.node.routing.sessions import STATEMENTS
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import HostCheck

_CHANGELOG = "https://www.pgbouncer.org/changelog.html"
_RESTART_MEMBER = "restart PgBouncer on one host at a time"
_RESTART_ROUTER = "stop and start one router at a time; a restart or reload keeps its PgBouncers"


def pgbouncer_checks(socket_dir: Path, port: int) -> tuple[HostCheck, ...]:
    try:
        with closing(Console(socket_dir, port)) as console:
            banner = "".join(row["version"] for row in console.run("SHOW VERSION"))
            settings = {row["key"]: row["value"] for row in console.run("SHOW CONFIG")}
            users = console.run("SHOW USERS")
            entries = [row for row in (*console.run("SHOW DATABASES"), *users) if row["name"] != "pgbouncer"]
            modes = {settings["pool_mode"], *(row["pool_mode"] for row in entries)}
            is_pooled = not modes.isdisjoint({"transaction", "statement"})
            roles = sum(row["name"] != "pgbouncer" for row in users)
            exposure = role_check(parse_version(banner), roles, is_pooled=is_pooled, is_patched=is_patched(console.pid))
            return (*evaluate(banner, settings, update_for(console.pid)), exposure)
    except PostgresError as error:
        return (_unknown(str(error)),)


def evaluate(banner: str, settings: Mapping[str, str], update: Update) -> Iterator[HostCheck]:
    if (found := re.search(r"(\d+)\.(\d+)\.(\d+)", banner)) is None:
        yield _unknown(f"it reports {banner!r}")
        return
    name, version = f"PgBouncer {found[0]}", tuple(map(int, found.groups()))
    yield from _untested(version)
    if settings.get(STATEMENTS, "0") != "0" and settings.get("auth_type") != "hba":  # as 0.6.0 has printed it
        detail = f"{name} shares prepared statements through an old pgbouncer.ini; they can fail after a migration"
        remedy = "generate it again with `appliance config pgbouncer`, add your own lines, and restart PgBouncer"
        yield HostCheck("host.pgbouncer_prepared", False, detail, remedy, advice=True)
    accepted = settings.get("ignore_startup_parameters", "") + settings.get("track_extra_parameters", "")
    if "extra_float_digits" not in accepted.lower():
        detail = f"{name} refuses clients that send extra_float_digits, such as PgJDBC"
        remedy = "keep it in pgbouncer.ini as `appliance config pgbouncer` prints it, and restart PgBouncer"
        yield HostCheck("host.pgbouncer_startup", False, detail, f"{remedy}; a reload is not enough", advice=True)
    yield _update_check(name, update, _RESTART_MEMBER)


def router_checks(pgbouncer: str, update: str) -> Iterator[HostCheck]:
    """Check what a router has reported. It writes its PgBouncers' settings itself, so only their version matters."""
    if not (version := parse_version(f"PgBouncer {pgbouncer}")):
        yield _unknown("the router has not reported it")
        return
    name = f"PgBouncer {pgbouncer}"
    yield from _untested(version)
    known = Update(update) if update in list(Update) else Update.UNKNOWN
    yield _update_check(name, known, _RESTART_ROUTER)


def role_check(version: Version, roles: int, *, is_pooled: bool, is_patched: bool) -> HostCheck:
    """With one role, there is no other whose connection a client could get, so that is only advice."""
    code = "host.pgbouncer_roles"
    name = f"PgBouncer {'.'.join(map(str, version))}"
    if version >= ROLE_ADVISORY_FIXED or is_patched:
        return HostCheck(code, True, f"{name} has the fix for {ROLE_ADVISORY}", "")
    if not is_pooled:
        return HostCheck(code, True, f"{name} does not pool by transaction, so {ROLE_ADVISORY} does not apply", "")
    detail = f"{name} lets one role run SQL as another ({ROLE_ADVISORY})"
    if roles < 2:
        detail += "; it admits only one role so far"
    remedy = "install 1.26.2, for example from PGDG, or a package with the fix, and stop and start PgBouncer"
    return HostCheck(code, False, detail, remedy, advice=roles < 2)


def _untested(version: Version) -> Iterator[HostCheck]:
    if detail := why_untested(version):
        remedy = "test a switchover under load before production, or upgrade pg-appliance"
        yield HostCheck("host.pgbouncer_untested", False, detail, remedy, advice=True)


def _update_check(name: str, update: Update, restart: str) -> HostCheck:
    match update:
        case Update.RESTART:
            detail = f"{name} runs a program file that has since been replaced or removed"
            remedy = restart
        case Update.OFFERED:
            detail = f"{name} has an update in the host's package lists, which may fix vulnerabilities"
            remedy = f"run `apt-get install pgbouncer`, then {restart}"
        case Update.UNKNOWN:
            needs = f"a package from an apt repository, and `apt-get update` within {LISTS_VALID_DAYS} days"
            detail = f"updates for {name} cannot be checked; that needs {needs}"
            remedy = f"compare it with your distribution's updates or {_CHANGELOG}; rebuild an image regularly"
        case Update.NONE:
            detail = f"{name} had no update at the last `apt-get update`; security advisories are not checked"
            remedy = ""
        case _:
            assert_never(update)
    return HostCheck("host.pgbouncer_advisories", update is Update.NONE, detail, remedy, advice=True)


def _unknown(reason: str) -> HostCheck:
    detail = f"cannot read PgBouncer's version: {reason}"
    return HostCheck("host.pgbouncer_advisories", False, detail, "check that PgBouncer is running", advice=True)
