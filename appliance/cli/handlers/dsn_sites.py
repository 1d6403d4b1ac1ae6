"""The other site's part of `appliance dsn --all-sites`: its hosts, and a file with the CAs of both sites."""

import os
import re
import sys
from pathlib import Path

from appliance.cli.client.api import Document
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say
from appliance.config.model import NodeConfig
from appliance.input import InputError, decode, read_file

_HEADER = "# The CAs of two linked sites, for clients. Never use this file as tls.ca.\n"
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")


def site_link(view: Document) -> Document:
    """Return the link to the other site. Raise CommandError if there is none."""
    if "links" not in view:
        message = f"--all-sites: {view['node']} runs version {view['version']}, which has no linked sites; upgrade it"
        raise CommandError(Code.REFUSED, message)
    links: list[Document] = [link for link in view["links"] if link["kind"] == "site" and link["state"] != "invited"]
    if not links or not view["site"]:
        message = f"--all-sites: {view['name']} is not linked to another site; see `appliance link status`"
        raise CommandError(Code.REFUSED, message)
    return links[0]


def peer_hosts(link: Document) -> list[tuple[str, int]]:
    """List the other site's hosts and ports as last heard, with its primary first."""
    members = sorted(link["members"], key=lambda m: (m["name"] != link["primary"], m["name"]))
    hosts = [(m["host"], m["port"]) for m in members if m["port"]]
    if not hosts:
        message = f"no member of {link['peer']} has reported a PostgreSQL address yet; see `appliance link status`"
        raise CommandError(Code.FAILED, message)
    if link["state"] != "up":
        say(sys.stderr, f"appliance: {link['peer']} does not answer; using its last known members and CAs")
    return hosts


def bundle_text(*pems: str) -> str:
    """Join the certificates, and drop everything else: a CA's file may also hold its key."""
    return _HEADER + "".join(f"{found}\n" for pem in pems for found in _CERTIFICATE.findall(pem))


def write_bundle(path: Path, config: NodeConfig, link: Document) -> None:
    """Write the CAs of both sites. Replace only an earlier bundle, so that a peer's CA never enters a tls.ca (R25)."""
    from appliance.node.tls.certificates import write_readable  # slow to import

    if config.tls is None or config.server_tls is None:
        raise CommandError(Code.REFUSED, f"--write-ca: the node.yml of {config.name} has no tls.ca")
    if os.path.realpath(path) == os.path.realpath(config.tls.ca):
        message = f"--write-ca: {path} is tls.ca, which must not trust the members of {link['peer']}; name another file"
        raise CommandError(Code.REFUSED, message)
    if os.path.lexists(path) and not _is_replaceable(path):
        raise CommandError(Code.REFUSED, f"--write-ca: {path} exists and is not from --write-ca; name another file")
    try:
        own = decode(read_file(config.server_tls.ca))
    except (OSError, InputError) as error:
        raise _failed(config.server_tls.ca, error) from None
    for source, pem in ((config.tls.ca, own), (f"the link to {link['peer']}", link["ca"])):
        if not _CERTIFICATE.search(pem):
            raise CommandError(Code.FAILED, f"--write-ca: {source} has no CA certificate")
    try:
        write_readable(path, bundle_text(own, link["ca"]))
    except OSError as error:
        raise _failed(path, error) from None
    say(sys.stderr, f"appliance: wrote the CAs of {config.cluster} and {link['peer']} to {path}")


def check_bundle(path: Path, link: Document) -> None:
    """Warn if the file lacks a CA of the other site. It is a path on the client, so it need not exist here."""
    text = _content(path)
    if text is not None and not _certificates(link["ca"]) <= _certificates(text):
        say(sys.stderr, f"appliance: {path} on this host lacks a CA of {link['peer']}; see --write-ca")


def _certificates(pem: str) -> set[str]:
    return {"".join(found.split()) for found in _CERTIFICATE.findall(pem)}


def _is_replaceable(path: Path) -> bool:
    text = None if path.is_symlink() else _content(path)
    return text is not None and (not text or text.startswith(_HEADER))


def _content(path: Path) -> str | None:
    try:
        return decode(read_file(path)) if path.is_file() else None
    except (OSError, InputError):
        return None


def _failed(path: Path, error: OSError | InputError) -> CommandError:
    why = (error.strerror or str(error)).lower() if isinstance(error, OSError) else str(error)
    code = Code.NOT_ALLOWED if isinstance(error, PermissionError) else Code.FAILED
    return CommandError(code, f"--write-ca: {path}: {why}")
