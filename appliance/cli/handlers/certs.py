"""`appliance certs`: manage the cluster's CA and its members' certificates as files on this host."""

import re
import shlex
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from datetime import UTC, datetime, timedelta
from pathlib import Path

from appliance.cli.client.node_file import load
from appliance.cli.client.target import expect_local_group, find_target
from appliance.cli.handlers import ca_rotation
from appliance.cli.handlers.audit import record_local
from appliance.cli.options import seconds
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit, say
from appliance.config.model import NodeConfig
from appliance.config.parsers import node_name
from appliance.config.tls import TlsSection
from appliance.node.tls import certificates
from appliance.node.tls.certificates import CA, CA_KEY, CertificateProblem, Described, RefusedError
from appliance.node.tls.peer_renewal import request_renewal

_SHOWN = 16
"""How many characters of a fingerprint or CA name to show. They are only used for comparison."""


def init(cluster: str, directory: str, valid_for: str) -> None:
    name, place = _name("--cluster", cluster), Path(directory)
    with _explained():
        made = certificates.make_authority(place, name, _life(valid_for))
    say(sys.stdout, f"created the CA for cluster {name}: {place / CA}, valid until {_until(made)}")
    say(
        sys.stderr,
        f"keep {place / CA_KEY} as secret as a password: anyone who has it can issue certificates for this cluster",
    )


def issue(
    member: str,
    hosts: Sequence[str],
    directory: str,
    valid_for: str,
    out: str,
    *,
    replace: bool,
    ignore_links: bool = False,
) -> None:
    name, place = _name("MEMBER", member), Path(out or directory)
    with _explained():
        _expect_links(Path(directory) / CA, Path(directory) / CA_KEY, ignore=ignore_links)
        made = certificates.issue(Path(directory), name, hosts or [name], _life(valid_for), place, replace=replace)
    shown = ", ".join(made.hosts)
    say(sys.stdout, f"issued {place / name}.crt and .key for {name} ({shown}), valid until {_until(made)}")
    if not hosts:
        say(sys.stderr, f"no --host given: standbys and clients that verify the host name must connect to {name}")


def show(files: Sequence[str], output: Format) -> None:
    """Show the given certificate files, or by default those that this host's node uses."""
    paths = [Path(file) for file in files] or [path for _, tls in _nodes() for path in (tls.cert, tls.ca)]
    with _explained():
        found = [each for path in dict.fromkeys(paths) for each in certificates.describe(path)]
    rows = [_row(each) for each in found]
    header = ["NAME", "CLUSTER", "SIGNED BY", "FROM", "UNTIL", "RENEW AT", "STATE", "SHA-256", "FILE"]
    emit([asdict(each) for each in found], Table(header, rows), output)


def _row(found: Described) -> list[str]:
    return [
        _short(found.member),
        found.cluster,
        _short(found.issuer),
        *(_day(moment) for moment in (found.valid_from, found.expires_at, found.renew_at)),
        found.state,
        found.fingerprint[:_SHOWN],
        found.file,
    ]


def _short(name: str) -> str:
    """Abbreviate a CA's name, which ends in forty digits."""
    return name[:_SHOWN] if name.startswith("ca-") else name


def renew(*, ignore_links: bool = False) -> None:
    """Renew the certificate of every node that --config selects."""
    for config, tls in _nodes():
        with _explained():
            _expect_links(tls.ca, tls.issuing_key, ignore=ignore_links)
            if tls.issuing_key.exists():
                made = certificates.renew(tls)
            else:
                made = _renew_through_peer(config, tls, ignore_links=ignore_links)
        record_local(config.name, config.state_dir, "certs renew")
        say(sys.stdout, f"renewed {tls.cert} for {made.member}, valid until {_until(made)}")
    say(sys.stderr, "a running node uses the new certificate for new connections; no restart is needed")


def _renew_through_peer(config: NodeConfig, tls: TlsSection, *, ignore_links: bool) -> Described:
    peers = {name: address for name, address in config.members.items() if name != config.name}
    try:
        renewed = request_renewal(tls, peers)
    except CertificateProblem as error:
        remedy = (
            "run `appliance certs issue MEMBER --replace --dir DIR --host HOST`"
            " on the host that has it and copy the key and certificate here, or set tls.ca_key"
        )
        raise CertificateProblem(f"{error}; {remedy}") from None
    if not ignore_links and len(certificates.describe(tls.ca)) > 1:
        ca_rotation.check_links(config.cluster, certificates.issuer_name(renewed))
    return certificates.install(tls, renewed)


def begin_rotation(directory: str, valid_for: str) -> None:
    place = Path(directory)
    with _explained():
        made = certificates.begin_rotation(place, _life(valid_for))
    say(
        sys.stdout,
        f"new CA {made.member} now signs certificates, valid until {_until(made)}; {place / CA} contains both CAs",
    )
    say(
        sys.stderr,
        f"next: copy {place / CA} to every node, then issue or renew every node's certificate,",
        f"then run `appliance certs rotate-ca finish --dir {shlex.quote(str(place))}`"
        f" and copy {place / CA} to every node again",
    )


def finish_rotation(directory: str, left_out: Sequence[str], *, unasked: bool, ignore_links: bool = False) -> None:
    place = Path(directory)
    with _explained():
        authority = certificates.next_authority(place, left_out)
        if not unasked:
            ca_rotation.check(authority.cluster, authority.member, left_out)
            _expect_links(place / CA, place / CA_KEY, ignore=ignore_links)
        made = certificates.finish_rotation(place)
    say(sys.stdout, f"{place / CA} now contains only {made.member}, valid until {_until(made)}; copy it to every node")


def _expect_links(ca: Path, key: Path, *, ignore: bool) -> None:
    """In a rotation, a linked peer must know the new CA before a member depends on it."""
    if not ignore and ca.exists() and key.exists() and len(certificates.describe(ca)) > 1:
        authority = certificates.issuing(ca, key)
        ca_rotation.check_links(authority.cluster, authority.member)


@contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except RefusedError as error:
        raise CommandError(Code.REFUSED, str(error)) from None
    except CertificateProblem as error:
        raise CommandError(Code.FAILED, str(error)) from None


def _nodes() -> list[tuple[NodeConfig, TlsSection]]:
    """Return the local nodes that --config, or its default, selects, each with its `tls` section."""
    expect_local_group("certs")
    configs = find_target().configs
    if not configs:
        raise CommandError(Code.USAGE, "this command works on local certificate files; select a node.yml with --config")
    return [_tls(config) for config in configs]


def _tls(path: Path) -> tuple[NodeConfig, TlsSection]:
    config = load(path)
    if config.tls is None:
        message = f"{path} has no tls section, so this node has no certificate; see `appliance certs --help`"
        raise CommandError(Code.FAILED, message)
    return config, config.tls


def _name(option: str, text: str) -> str:
    try:
        return node_name(text)
    except ValueError as error:
        raise CommandError(Code.USAGE, f"{option}: {error}") from None


def _life(text: str) -> timedelta:
    # For a certificate, a bare number usually means days, and 6m may mean months.
    if found := re.fullmatch(r"([0-9]{1,6}) ?(m?)", text.strip()):
        readings = f"{found[1]}min or {30 * int(found[1])}d" if found[2] else f"{found[1]}s or {found[1]}d"
        raise CommandError(Code.USAGE, f"--valid-for: {text!r} is ambiguous; write {readings}")
    return timedelta(seconds=seconds("--valid-for", text, at_least_s=1.0))


def _until(made: Described) -> str:
    return _day(made.expires_at)


def _day(moment: str) -> str:
    return f"{datetime.fromisoformat(moment).astimezone(UTC):%Y-%m-%d %H:%MZ}"
