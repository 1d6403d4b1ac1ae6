"""Convert the arguments of `appliance init` to a validated node.yml for each member. No I/O."""

import re
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from appliance.cli.term.exits import Code, CommandError
from appliance.cluster.addresses import join_address, split_address
from appliance.config.errors import ConfigProblem
from appliance.config.instances import DEFAULT_STATE_DIR
from appliance.config.model import NodeConfig
from appliance.config.parsers import node_name
from appliance.frozen import frozen
from appliance.node.tls.certificates import CA, CA_KEY

RAFT_PORT = 7400
TLS_DIR, CERTIFICATE, KEY = "tls", "node.crt", "node.key"
_APPLICATION = "app"
_LABEL = r"[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?"
_HOST_NAME = re.compile(rf"(?=.{{1,249}}$)({_LABEL}\.)*(?!\d+$){_LABEL}", re.ASCII)
"""The last label is not a number, so that a mistyped IPv4 address does not pass as a name."""


@frozen
class Options:
    cluster: str
    witnesses: Sequence[str]
    shared_hosts: Sequence[str]
    ca_key: str
    """The members that get the CA key: data, all or none."""
    state_dir: str
    postgres_port: int
    http_port: int
    strict: bool | None = None
    """synchronous_mode_strict; None: its default"""


@frozen
class Node:
    settings: dict[str, object]
    """The content of its node.yml."""
    config: NodeConfig
    hosts: tuple[str, ...]
    """The hosts in its certificate. Other members connect to the first."""
    has_ca_key: bool


@frozen
class _Member:
    name: str
    hosts: tuple[str, ...]
    raft_port: int

    @property
    def loopback(self) -> bool:
        address = _ip(self.hosts[0])
        return self.hosts[0] == "localhost" if address is None else address.is_loopback


def plan(arguments: Sequence[str], options: Options) -> list[Node]:
    """Return the nodes in the order given. Raise CommandError for the first argument that is invalid."""
    _name("--cluster", options.cluster)
    members = [_member(argument) for argument in arguments]
    _check_distinct(members)
    _check_witnesses([member.name for member in members], options.witnesses)
    if not options.state_dir.isprintable() or not Path(options.state_dir).is_absolute():
        raise _invalid("--state-dir", f"{options.state_dir!r} is not a usable absolute path, like {DEFAULT_STATE_DIR}")
    shared = [_host("--host", host) for host in options.shared_hosts]
    nodes = [_node(member, members, shared, options) for member in members]
    _check_strict(len(members) - len(set(options.witnesses)), options.strict)
    return nodes


def _member(argument: str) -> _Member:
    name, _, hosts = argument.partition("=")
    if not name or not hosts:
        raise _invalid(repr(argument), "a member is NAME=HOST; write for example pg1=10.0.0.11")
    _name(repr(argument), name)
    if name.lower() in {Path(CA).stem, CA, CA_KEY}:
        raise _invalid(name, "this name is reserved for the files of the CA; choose another")
    first, *others = hosts.split(",")
    if "=" in hosts:
        raise _invalid(repr(argument), "separate members with spaces")
    port = RAFT_PORT
    if re.fullmatch(r"(\[.*\]|[^:]*):[^:]*", first):
        try:
            first, port = split_address(first)
        except ValueError as error:
            raise _invalid(name, str(error)) from None
    return _Member(name, tuple(_host(name, host) for host in (first, *others)), port)


def _name(subject: str, name: str) -> None:
    try:
        node_name(name)
    except ValueError as error:
        raise _invalid(subject, str(error)) from None


def _host(subject: str, text: str) -> str:
    """Return a host in its canonical form, so that two spellings of one host compare equal."""
    address = _ip(text[1:-1] if text.startswith("[") and text.endswith("]") else text)
    if address is None:
        if not text.isascii() or not _HOST_NAME.fullmatch(name := text.lower().removesuffix(".")):
            raise _invalid(subject, f"{text!r} is not an IP address or host name, like 10.0.0.11 or pg1.example.com")
        return name
    if (
        address.is_unspecified
        or address.is_multicast
        or (address.version == 6 and address.is_link_local)
        or "%" in text
    ):
        raise _invalid(subject, f"other hosts cannot connect to {text!r}; use the host's own routable address")
    return str(address)


def _ip(host: str) -> IPv4Address | IPv6Address | None:
    try:
        return ip_address(host)
    except ValueError:
        return None


def _check_distinct(members: Sequence[_Member]) -> None:
    for position, member in enumerate(members):
        for earlier in members[:position]:
            if member.name == earlier.name:
                raise _invalid(member.name, "this member is listed twice; give each member its own name")
            if member.hosts[0] == earlier.hosts[0]:
                problem = f"{member.hosts[0]} is already the host of {earlier.name}"
                raise _invalid(member.name, f"{problem}; give each member its own host, or try `appliance demo up`")
            if member.loopback != earlier.loopback:
                local, remote = (member, earlier) if member.loopback else (earlier, member)
                problem = f"{remote.name} cannot reach the loopback address {local.hosts[0]}"
                raise _invalid(local.name, f"{problem}; use the host's own routable address")


def _check_witnesses(names: Sequence[str], witnesses: Sequence[str]) -> None:
    for witness in witnesses:
        if witness not in names:
            problem = f"{witness!r} is not one of the members ({', '.join(names)})"
            raise _invalid("--witness", f"{problem}; list it as NAME=HOST too, and pass only its name here")
    if set(names) == set(witnesses):
        raise _invalid("--witness", "every member is a witness; at least one must run PostgreSQL")


def _check_strict(data_nodes: int, strict: bool | None) -> None:
    """With one standby, either value has a price that the operator must choose."""
    if data_nodes == 2 and strict is None:
        raise _invalid(
            "two data nodes",
            "choose what commits do while the standby is down: with --synchronous-mode-strict they wait, and with"
            " --no-synchronous-mode-strict they continue on one disk",
        )


def _node(member: _Member, members: Sequence[_Member], shared: Sequence[str], options: Options) -> Node:
    witness, listen = member.name in options.witnesses, _listen_host(member)
    state_dir = Path(options.state_dir.replace("{name}", member.name))
    settings: dict[str, object] = {
        "name": member.name,
        "cluster": options.cluster,
        "role": "witness" if witness else "data",
        "members": {other.name: join_address(other.hosts[0], other.raft_port) for other in members},
        "state_dir": str(state_dir),
        "raft": {"listen": join_address(listen, member.raft_port)},
        "http": {"listen": join_address(listen, options.http_port), "tls": True},
        "tls": {
            key: str(state_dir / TLS_DIR / file) for key, file in (("ca", CA), ("cert", CERTIFICATE), ("key", KEY))
        },
    }
    if not witness:
        settings["postgresql"] = {"listen": join_address(listen if member.loopback else "*", options.postgres_port)}
        bootstrap: dict[str, object] = {"application": {"user": _APPLICATION, "database": _APPLICATION}, "tune": True}
        if options.strict is not None:
            bootstrap["config"] = {"synchronous_mode_strict": options.strict}
        settings["bootstrap"] = bootstrap
    try:
        config = NodeConfig.read(settings)
    except ConfigProblem as problem:
        raise CommandError(Code.USAGE, f"the node.yml of {member.name} would be invalid:", problem.problems) from None
    has_ca_key = options.ca_key == "all" or (options.ca_key == "data" and not witness)
    return Node(settings, config, tuple(dict.fromkeys((*member.hosts, *shared))), has_ca_key)


def _listen_host(member: _Member) -> str:
    """Return the wildcard of the member's first IP address; IPv4 if it has none. Loopback members stay on loopback."""
    if member.loopback:
        return member.hosts[0]
    versions = [address.version for address in map(_ip, member.hosts) if address is not None]
    return "::" if versions[:1] == [6] else "0.0.0.0"  # noqa: S104  # other hosts must reach it


def _invalid(subject: str, problem: str) -> CommandError:
    return CommandError(Code.USAGE, f"{subject}: {problem}")
