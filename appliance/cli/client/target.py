"""Find the cluster that a command connects to: a URL, the node on this host, or a demo directory."""

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol
from urllib.parse import urlsplit

from appliance.cli.term.exits import Code, CommandError
from appliance.config.instances import DEFAULT_STATE_DIR, SERVER_CA, SOCKET, installed, instance_of
from appliance.frozen import frozen
from appliance.input import InputError, read_file, read_secret, read_yaml

if TYPE_CHECKING:
    from appliance.config.model import NodeConfig

SYSTEM_CONFIG = Path("/etc/appliance/node.yml")


@frozen
class Endpoint:
    """One node's API: over TCP, or over a unix socket, which needs no token."""

    url: str
    socket: Path | None = None
    token: str = ""
    ca: str = ""
    """The CA file that verifies the node's certificate. If empty, the system's CAs are used."""
    certificate: tuple[str, str] | None = None
    """The files of this host's member certificate and its key, which other members accept in place of a token."""

    def other_member(self, url: str) -> "Endpoint":
        """Return the endpoint of another member of the same cluster, with the same credentials."""
        return Endpoint(url, token=self.token, ca=self.ca, certificate=self.certificate)

    @property
    def shown(self) -> str:
        return str(self.socket) if self.socket is not None else self.url


@frozen
class Target:
    """The endpoints in the order in which they are tried, and the local node.yml files."""

    endpoints: Sequence[Endpoint]
    configs: Sequence[Path] = ()
    demo: Path | None = None
    """The directory, if the cluster was selected as a demo."""
    other_configs: Sequence[Path] = ()
    """With --group: the local node.yml files, if they belong to another group."""
    temporary_ca: bool = False
    """The endpoints' CA file exists only while this command runs."""


class GroupSelection(Protocol):
    number: int

    def target(self) -> Target: ...


@dataclass(slots=True)
class _GroupOption:
    selection: GroupSelection | None = None


GROUP = _GroupOption()
"""Set while a command with --group runs. It is not in the environment, where child processes would inherit it."""


def find_target() -> Target:
    """Return the cluster that this command addresses."""
    if GROUP.selection is not None:
        return GROUP.selection.target()
    return named_target(os.environ.get("APPLIANCE_TOKEN", ""))


def named_target(token: str) -> Target:
    """Select the cluster from `--api`, `--config`, the current context, this host's node or the demo, in that order.

    The command line puts its options into the environment, where scripts may set them as well.
    """
    api = os.environ.get("APPLIANCE_API", "")
    if api:
        ca = os.environ.get("APPLIANCE_CA", "")
        return Target([Endpoint(node_url(part), token=token, ca=ca) for part in api.split(",")])
    if os.environ.get("APPLIANCE_CONFIG"):
        return _local(host_config())
    from appliance.cli.client.contexts import chosen

    if (context := chosen()) is not None:
        return context_target(context, token)
    if os.path.lexists(own := host_config()):
        return _local(own)
    from appliance.cli.client.demo_layout import default_directory, is_demo

    if is_demo(default_directory()):
        return _local(default_directory())
    message = f"no cluster found: no {SYSTEM_CONFIG} and no demo; use --config FILE or --api http://HOST:8008"
    raise CommandError(Code.USAGE, message)


def host_config() -> Path:
    """Return the path that --config or --instance selects, or else the node.yml of this host's only node.

    Fail with exit code 2 if the host has several nodes and none is selected, or if the named instance does not exist.
    """
    instances = installed()
    names = ", ".join(instance.name for instance in instances) or "none"
    if given := os.environ.get("APPLIANCE_CONFIG"):
        if (wanted := instance_of(Path(given))).named and wanted not in instances:
            raise CommandError(Code.USAGE, f"no instance {wanted.name}: {given} does not exist; this host has: {names}")
        return Path(given)
    if len(instances) > 1:
        raise CommandError(Code.USAGE, f"this host runs several clusters; select one with --instance: {names}")
    return next((instance.config for instance in instances if instance.named), SYSTEM_CONFIG)


def context_target(context: Mapping[str, str], token: str) -> Target:
    """Use `token`, or else the content of the context's token file."""
    urls, token, ca = context.get("api", "").split(","), token or _token(context), context.get("ca", "")
    return Target([Endpoint(node_url(part), token=token, ca=ca) for part in urls])


def _token(context: Mapping[str, str]) -> str:
    if not (file := context.get("token_file", "")):
        return ""
    try:
        return read_secret(Path(file).expanduser())
    except InputError as error:
        raise CommandError(Code.USAGE, f"{file}: {error}") from None
    except OSError as error:
        raise CommandError(Code.USAGE, f"{file}: {(error.strerror or str(error)).lower()}") from None


def node_url(text: str, option: str = "--api", alternative: str = "--token") -> str:
    url = text.strip().rstrip("/")
    url = url if "://" in url else f"http://{url}"
    with suppress(ValueError):
        parsed = urlsplit(url)
        if parsed.username is not None:
            raise CommandError(Code.USAGE, f"{option}: the URL must not contain credentials; use {alternative} instead")
        if parsed.scheme in {"http", "https"} and parsed.hostname and parsed.port != 0 and url.split() == [url]:
            return url
    raise CommandError(
        Code.USAGE, f"{option}: {text.strip()!r} is not a valid node URL; use for example http://10.0.0.11:8008"
    )


def _local(path: Path) -> Target:
    return demo_target(path) if _is_directory(path) else Target([_endpoint(path)], [path])


def demo_target(directory: Path, group: int | None = None) -> Target:
    from appliance.cli.client.demo_layout import Layout

    layout = Layout.load(directory)
    configs = [node.config for node in (layout.nodes if group is None else layout.group(group))]
    return Target([_endpoint(config) for config in configs], configs, demo=directory)


def _is_directory(path: Path) -> bool:
    try:
        return path.is_dir()
    except PermissionError:
        raise CommandError(Code.NOT_ALLOWED, f"{path}: permission denied; use --api http://HOST:8008") from None


def _endpoint(path: Path) -> Endpoint:
    """Find a node's endpoint. If its socket exists, do not validate the rest of node.yml.

    Validation takes a third of the run time of `status`, and would fail just when `status` should report the mistake.
    """
    with suppress(OSError, ValueError, AttributeError, TypeError):
        raw: Any = read_yaml(read_file(path))
        state_dir, tls = Path(raw.get("state_dir") or DEFAULT_STATE_DIR), raw.get("tls") or {}
        http = raw.get("http") or {}
        socket = Path(http.get("socket") or state_dir / SOCKET)
        if "cluster" in raw and socket.is_socket():
            ca = str(state_dir / SERVER_CA if tls.get("server_ca") else tls.get("ca", ""))
            certificate = _member_certificate(http.get("open", ""), tls.get("cert"), tls.get("key"))
            return Endpoint("", socket, ca=ca, certificate=certificate)
    from appliance.cli.client.node_file import load

    config = load(path)
    ca = str(config.server_tls.ca) if config.server_tls else ""
    certificate = _member_certificate(config.http.open, config.tls.cert, config.tls.key) if config.tls else None
    return Endpoint(config.api_url, config.http.socket, ca=ca, certificate=certificate)


def _member_certificate(http_open: str, cert: str | Path | None, key: str | Path | None) -> tuple[str, str] | None:
    """Return the node's certificate and key, if reads need a credential and this user can read the key.

    An open API gets no certificate, because an expired one would fail a request that needs none.
    """
    if http_open == "all" or not cert or not key or not os.access(key, os.R_OK):
        return None
    return str(cert), str(key)


def expect_local_group(command: str) -> None:
    """Raise CommandError if --group selects a cluster whose node.yml is not at hand."""
    if GROUP.selection is not None and not find_target().configs:
        message = f"{command} needs a node.yml of group {GROUP.selection.number}; run it on a host of that group"
        raise CommandError(Code.USAGE, message)


def own_file(command: str) -> "NodeConfig":
    """Load this host's node.yml; for a demo, that of its first node."""
    from appliance.cli.client.node_file import load

    expect_local_group(command)
    if not (configs := find_target().configs):
        raise CommandError(Code.USAGE, f"{command} needs node.yml; run it on a member's host, without --api")
    return load(configs[0])
