"""`members add` and `join`: create a join token, and use it to add a new node to a running cluster."""

import os
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import yaml

from appliance.cli.client.api import connect
from appliance.cli.client.node_file import load
from appliance.cli.client.target import host_config
from appliance.cli.handlers.check_table import raise_if_refused
from appliance.cli.handlers.printed_token import read_token
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say
from appliance.cli.term.progress import waiting
from appliance.cluster.addresses import split_address
from appliance.cluster.values import NodeRole
from appliance.config.checks import file_problems
from appliance.config.errors import ConfigProblem
from appliance.config.instances import DEFAULT_STATE_DIR, instance_of
from appliance.config.model import NodeConfig
from appliance.config.shared import SECTIONS, shared_settings
from appliance.config.tls import TlsSection
from appliance.frozen import frozen
from appliance.ha.model.commit_wait import CommitWait
from appliance.ha.model.protections import Host
from appliance.node.diagnostics.local_host import local_host, module_problem
from appliance.node.membership import join_client
from appliance.node.membership.join_client import JoinProblem
from appliance.node.membership.join_token import JoinTicket, JoinTicketError, decode
from appliance.node.runtime.rpc import Joined
from appliance.node.tls.certificates import served_hosts, write_readable
from appliance.postgres.config.modules import COMMIT_WAIT
from appliance.words import escaped


@frozen
class Here:
    """The options that describe the joining host."""

    config: Path
    address: str
    hosts: tuple[str, ...]


def invite(name: str, role: str, valid_for: str, output: Format) -> None:
    body = {"name": name, "role": role, "valid_for": valid_for}
    client = connect()
    members = {member["name"] for member in client.cluster()["members"]} if output is Format.TABLE else set()
    answer = client.change("/api/v1/members", body)
    raise_if_refused("members add", answer)
    line = f"appliance join --token {answer.body['token']}"
    cells = [answer.body[key] for key in ("member", "role", "expires_at")]
    emit(
        {**answer.body, "command": line},
        Table(["MEMBER", "ROLE", "EXPIRES", "COMMAND"], [[*cells, line]]),
        output,
        text=[line],
    )
    if output is Format.TABLE:
        say(sys.stderr, f"Run this on {name} before {cells[2]}. Anyone with this token can join as {name}, once.")
        say(sys.stderr, f"If {name} has no node.yml yet, add --address HOST:PORT with its Raft address.")
        if name in members:
            say(sys.stderr, f"{name} is already a member. The node that joins with this token replaces it.")


def join(token: str, here: Here, timeout_s: float) -> None:
    """Join this host to a cluster. Every step is idempotent, so the command can be repeated after an error."""
    try:
        invitation = decode(read_token(token))
    except JoinTicketError as error:
        raise CommandError(Code.USAGE, f"--token: {error}") from None
    path = host_config() if here.config == Path() or instance_of(here.config).named else here.config
    known = load(path) if path.exists() else None
    address = _address(invitation, known, path, here.address)
    tls = _tls(invitation, known, path)
    hosts = (*here.hosts, *(served_hosts(known) if known else ()))
    try:
        with waiting("joining the cluster"):
            role = known.role.value if known else ""
            joined = join_client.join(invitation, address, tls, hosts, timeout_s, role, _host(invitation, known))
    except JoinProblem as problem:
        if not problem.answered:
            hint = "check that the members' nodes are running and that this host can reach their Raft ports"
            raise CommandError(Code.UNREACHABLE, f"{problem}; {hint}") from None
        if problem.incomplete:
            hint = "the token is reserved for this host: fix the cause, and run the same command again"
            raise CommandError(Code.FAILED, str(problem), [hint]) from None
        raise CommandError(Code.REFUSED, str(problem)) from None
    if known is None:
        _write_config(path, invitation, joined, tls, address)
        say(sys.stdout, f"wrote {path}; review it, then run `appliance node --check`")
    say(
        sys.stderr, *(escaped(f"appliance: {path}: {line}") for line in _left_to_do(path, joined, is_new=known is None))
    )
    say(sys.stdout, f"{invitation.member} is a member of {joined.cluster}; now start its node process")


def _host(invitation: JoinTicket, known: NodeConfig | None) -> Host:
    """Without a node.yml, the new file takes over the choices of a member, so only the module is in question."""
    if known is not None:
        return local_host(known)
    return Host(invitation.member, commit_wait=CommitWait(problem=module_problem(COMMIT_WAIT, None)))


def _address(invitation: JoinTicket, known: NodeConfig | None, path: Path, given: str) -> str:
    if known is None:
        if not given:
            message = f"{path} does not exist; pass this node's Raft address with --address HOST:PORT"
            raise CommandError(Code.USAGE, message)
        try:
            join_client.check_address(given)
        except JoinProblem as problem:
            raise CommandError(Code.USAGE, f"--address: {problem}") from None
        return given
    if (known.name, known.cluster) != (invitation.member, invitation.cluster):
        raise CommandError(
            Code.REFUSED,
            f"{path} is for node {known.name!r} of cluster {known.cluster!r}, but the token is for"
            f" {invitation.member!r} of {invitation.cluster!r}; correct the file, or create a token for this node",
        )
    if missing := sorted(set(invitation.members) - set(known.members)):
        # A node that lists only itself, or no member that knows it, would start a separate cluster.
        lines = [f"  {name}: {invitation.members[name]}" for name in missing]
        raise CommandError(Code.REFUSED, f"{path}: members: add these existing members, then join again", lines)
    if given and given != known.raft_address:
        raise CommandError(
            Code.USAGE, f"--address: {given} differs from {known.raft_address} in {path}; omit --address"
        )
    return known.raft_address


def _tls(invitation: JoinTicket, known: NodeConfig | None, path: Path) -> TlsSection | None:
    if known is None:
        below = DEFAULT_STATE_DIR / "tls"
        tls = TlsSection(
            ca=below / "ca.crt", cert=below / "node.crt", key=below / "node.key", ca_key=None, required=True
        )
        return tls if invitation.ca else None
    if (known.tls is not None) != bool(invitation.ca):
        has = "uses TLS" if invitation.ca else "does not use TLS"
        raise CommandError(Code.REFUSED, f"{path}: tls: the cluster {has}; change the file to match")
    return known.tls


def _write_config(path: Path, invitation: JoinTicket, joined: Joined, tls: TlsSection | None, address: str) -> None:
    shared, (host, port) = _shared(joined), split_address(address)
    everywhere = "[::]" if ":" in host else "0.0.0.0"  # noqa: S104  # other hosts must reach it
    shared["raft"] = {**shared.get("raft", {}), "listen": f"{everywhere}:{port}"}
    shared["http"] = {"listen": f"{everywhere}:8008", **shared.get("http", {})}
    if joined.role is not NodeRole.WITNESS:
        shared["postgresql"] = {"listen": f"{everywhere}:5432", **shared.get("postgresql", {})}
    settings: dict[str, object] = {
        "name": invitation.member,
        "cluster": joined.cluster,
        "role": joined.role.value,
        "members": dict(joined.members),
        **shared,
    }
    if tls is not None:
        paths: Mapping[str, Path] = {"ca": tls.ca, "cert": tls.cert, "key": tls.key}
        settings["tls"] = {name: str(place) for name, place in paths.items()}
    else:
        settings["tls"] = "off"  # the cluster has none
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    write_readable(path, yaml.safe_dump(settings, sort_keys=False))


def _shared(joined: Joined) -> dict[str, Mapping[str, object]]:
    """Leave out `webhooks`, which only marks that the member has some."""
    return {name: section for name, section in joined.settings.items() if name in SECTIONS}


def _left_to_do(path: Path, joined: Joined, *, is_new: bool) -> Iterator[str]:
    if is_new and not joined.complete:
        yield "a witness answered; copy http, bootstrap, backup, vip and pgbouncer from a data node"
    try:
        config = NodeConfig.load(path)
    except ConfigProblem as problem:
        yield from problem.problems
        return
    own = shared_settings(config, config.role)
    for name in sorted(joined.settings.keys() - own.keys() - {"raft", "http", "postgresql", "log"}):
        yield f"{name}: another member has this section, but this file does not; copy it if this node needs it"
    yield from file_problems(config)
    backup, login = config.backup, config.source_login
    for needed in (backup and backup.secrets_file, backup and backup.repository.path, login and login.passfile):
        if isinstance(needed, Path) and not os.path.exists(needed):
            yield f"{needed} does not exist; provide it as on the other members"
