"""Name the ways in which more than the intended clients have access, each with the step that ends it."""

import shlex
from collections.abc import Iterator
from contextlib import closing, suppress

from appliance.cluster.access.values import RevokedKey
from appliance.cluster.declared.values import GENERATED
from appliance.config.model import NodeConfig
from appliance.node.tls import certificates
from appliance.postgres.client.monitor import Monitor
from appliance.postgres.config.credentials import APPLICATION_KEY, REPLICATION_ROLE, Credentials
from appliance.postgres.config.roles import OLD_SESSIONS
from appliance.postgres.config.scram import shows
from appliance.postgres.config.ssl import INSTEAD, ignored_parameters
from appliance.postgres.util.errors import PostgresError
from appliance.status.snapshot import HostCheck, NodeSnapshot

_Found = Iterator[tuple[str, str, str]]


def access_checks(config: NodeConfig, snapshot: NodeSnapshot) -> Iterator[HostCheck]:
    former_hosts = [each for each in snapshot.state.access.revoked_keys if each.host_left]
    found = [*_certificates(config, snapshot, former_hosts)]
    with suppress(PostgresError):  # `status` reports an unreadable file and a stopped server
        credentials = Credentials.load(config.credentials_file)
        if credentials is not None and snapshot.state.standby is None:
            found += _known_passwords(credentials, former_hosts)
            found += _known_role_passwords(config, snapshot, credentials, former_hosts)
            found += _old_sessions(config, snapshot, credentials)
            found += _application_password(config, snapshot, credentials)
        elif credentials is not None and former_hosts:
            found += _known_in_standby_site(config, snapshot, credentials, former_hosts)
    # A host that knows the replication password needs nothing else to read all data.
    return (HostCheck(code, False, detail, remedy, advice=code != "access.passwords") for code, detail, remedy in found)


def _certificates(config: NodeConfig, snapshot: NodeSnapshot, former_hosts: list[RevokedKey]) -> _Found:
    if config.tls is None:
        return
    _, trusted = certificates.authorities(config.tls)
    if holders := sorted({each.member for each in former_hosts if each.binding.ca in trusted}):
        detail = f"the former host of {', '.join(holders)} had the key of a CA that is still trusted"
        yield "access.ca_key", detail, "replace the CA (docs/how-to/certificates.md)"
    if ignored := ignored_parameters(snapshot.policy.parameters):
        detail = f"the cluster configuration sets {', '.join(ignored)}, which has no effect on a member with `tls`"
        yield "access.ssl_ignored", detail, f"remove that, and {INSTEAD}"


def _known_passwords(credentials: Credentials, former_hosts: list[RevokedKey]) -> _Found:
    since = credentials.replication_rotated_at
    if holders := sorted({each.member for each in former_hosts if each.had_passwords and each.at > since}):
        detail = f"the former host of {', '.join(holders)} knows the replication password, and can copy all data"
        yield "access.passwords", detail, "run `appliance passwords rotate`"


def _known_role_passwords(
    config: NodeConfig, snapshot: NodeSnapshot, credentials: Credentials, former_hosts: list[RevokedKey]
) -> _Found:
    left_at = max((each.at for each in former_hosts if each.had_passwords), default="")
    verifiers = _verifiers(config) if left_at else {}
    initial = config.bootstrap.application.user if config.bootstrap.application else ""
    for key, password in sorted(credentials.of_applications().items()):
        role = initial if key == APPLICATION_KEY else key
        is_old = left_at > credentials.roles_set_at.get(key, "")
        if not is_old or role not in verifiers or not shows(verifiers[role], password):
            continue
        declared = snapshot.policy.roles.get(role)
        if key == APPLICATION_KEY:
            remedy = "run `appliance passwords rotate --application`"
        elif declared is not None and declared.password == GENERATED:
            remedy = f"run `appliance passwords rotate --user {shlex.quote(role)}`"
        else:
            remedy = "change it with ALTER ROLE"
        detail = f"a former host knows the password of the role {role}"
        yield "access.role_password", detail, f"{remedy}, and give the application its new password"


def _known_in_standby_site(
    config: NodeConfig, snapshot: NodeSnapshot, credentials: Credentials, former_hosts: list[RevokedKey]
) -> _Found:
    """A linked standby site has the passwords of the primary site, which does not know of its former hosts."""
    if shows(_verifiers(config).get(REPLICATION_ROLE, ""), credentials.replication):
        for code, detail, remedy in (
            *_known_passwords(credentials, former_hosts),
            *_known_role_passwords(config, snapshot, credentials, former_hosts),
        ):
            yield code, detail, f"in the primary site, {remedy}"


def _verifiers(config: NodeConfig) -> dict[str, str]:
    """Return the password verifier of each role that has one. Raises PostgresError."""
    with closing(Monitor(config.postgresql.socket_dir, config.postgresql.port)) as monitor:
        rows = monitor.execute("SELECT rolname, rolpassword FROM pg_authid")
    return {role: verifier for role, verifier in rows if role and verifier}


def _old_sessions(config: NodeConfig, snapshot: NodeSnapshot, credentials: Credentials) -> _Found:
    if not (credentials.replication_rotated_at and snapshot.report.running):
        return
    with closing(Monitor(config.postgresql.socket_dir, config.postgresql.port)) as monitor:
        rows = monitor.execute(f"SELECT pid {OLD_SESSIONS}", [credentials.replication_rotated_at])
    if rows:
        detail = f"process {rows[0][0]} has logged in with the previous replication or rewind password"
        yield "access.sessions", detail, f"unless it copies a member, run `appliance restart {config.name}`"


def _application_password(config: NodeConfig, snapshot: NodeSnapshot, credentials: Credentials) -> _Found:
    application = config.bootstrap.application
    is_worker = snapshot.policy.citus is not None and snapshot.policy.citus.group != 0
    if application is None or credentials.application is None or snapshot.state.primary != config.name or is_worker:
        return
    with closing(Monitor(config.postgresql.socket_dir, config.postgresql.port)) as monitor:
        rows = monitor.execute(
            "SELECT rolpassword FROM pg_authid WHERE rolname = $1 AND rolcanlogin", [application.user]
        )
    if rows and not shows(rows[0][0] or "", credentials.application):
        detail = f"the role {application.user} has another password than the one that `appliance dsn` prints"
        yield "access.application", detail, "run `appliance passwords rotate --application`"
