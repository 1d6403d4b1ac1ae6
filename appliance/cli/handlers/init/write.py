"""Write the planned nodes' directories, all or none, and print the next steps."""

import os
import shlex
import shutil
import sys
import tempfile
from collections.abc import Iterator, Sequence
from datetime import timedelta
from importlib.resources import files
from pathlib import Path

import yaml

from appliance.cli.handlers.init.plan import CERTIFICATE, KEY, TLS_DIR, Node
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say
from appliance.cluster.values import NodeRole
from appliance.config.instances import Instance
from appliance.node.tls import certificates
from appliance.node.tls.certificates import CA, CA_KEY
from appliance.postgres.util.files import sync_directory

_AUTHORITY_LIFE = timedelta(days=3650)
_CERTIFICATE_LIFE = timedelta(days=365)
_INSTALLER = "install.sh"
_HEAD = "# Written by `appliance init`. `appliance node --sample` explains these settings and lists the others.\n"


def write(nodes: Sequence[Node], directory: str, instance: Instance) -> None:
    """Build the files in a private directory beside the target, and rename it when they are complete."""
    out = Path(directory)
    if os.path.lexists(out):
        raise CommandError(Code.REFUSED, f"{out} already exists and was not changed; pass a new directory with --out")
    try:
        out.parent.mkdir(parents=True, exist_ok=True)
        staging = Path(tempfile.mkdtemp(prefix=".appliance-init-", dir=out.parent))
        try:
            _fill(staging, nodes, instance)
            staging.rename(out)  # fails rather than replace files that have appeared meanwhile
        except BaseException:
            shutil.rmtree(staging, ignore_errors=True)
            raise
    except OSError as error:
        code = Code.NOT_ALLOWED if isinstance(error, PermissionError) else Code.FAILED
        reason = (error.strerror or str(error)).lower()
        raise CommandError(code, f"cannot create {out}: {reason}; pass another directory with --out") from None
    sync_directory(out.parent)
    say(sys.stdout, *_summary(nodes, out, instance))
    for warning in _warnings(nodes):
        say(sys.stderr, f"appliance: {warning}")


def _fill(root: Path, nodes: Sequence[Node], instance: Instance) -> None:
    certificates.make_authority(root, nodes[0].config.cluster, _AUTHORITY_LIFE)
    installer = files(__package__).joinpath(_INSTALLER).read_text(encoding="utf-8")
    for node in nodes:
        name = node.config.name
        home, tls = root / name, root / name / TLS_DIR
        home.mkdir(mode=0o700)
        certificates.issue(root, name, node.hosts, _CERTIFICATE_LIFE, tls)
        (tls / f"{name}.crt").rename(tls / CERTIFICATE)
        (tls / f"{name}.key").rename(tls / KEY)
        certificates.write_readable(tls / CA, (root / CA).read_text(encoding="ascii"))
        if node.has_ca_key:
            certificates.write_secret(tls / CA_KEY, (root / CA_KEY).read_text(encoding="ascii"))
        certificates.write_readable(home / "node.yml", _HEAD + yaml.safe_dump(node.settings, sort_keys=False))
        state_dir = shlex.quote(str(node.config.state_dir))
        script = installer.replace("@UNIT@", instance.unit).replace("@USER@", instance.user)
        certificates.write_readable(home / _INSTALLER, script.replace("@STATE_DIR@", state_dir))


def _summary(nodes: Sequence[Node], out: Path, instance: Instance) -> Iterator[str]:
    first = next(node.config.name for node in nodes if node.config.role is not NodeRole.WITNESS)
    yield f"Wrote the files of cluster {nodes[0].config.cluster} to {out}. Next:"
    yield from ("", "1. Install pg-appliance on every host, and copy the host's directory to it:")
    for node in nodes:
        host = f"[{node.hosts[0]}]" if ":" in node.hosts[0] else node.hosts[0]
        yield f"     {shlex.join(['scp', '-rp', str(out.absolute() / node.config.name), f'{host}:'])}"
    yield "2. On every host, as root, install the files and modules, delete the copy and start the node:"
    yield f"     sh {first}/{_INSTALLER} && rm -r {first}      # with the member's name in place of {first}"
    yield f"     systemctl enable --now {instance.unit}"
    yield f"3. When all nodes are running, create the first primary on {first}:"
    yield "     appliance bootstrap" + (f" --instance {instance.name}" if instance.named else "")
    yield from ("", f"Clients verify the servers with {out / CA}. Keep {out} secret: it contains private keys.")


def _warnings(nodes: Sequence[Node]) -> Iterator[str]:
    yield from nodes[0].config.advice()
    if manual := [node.config.name for node in nodes if not node.has_ca_key]:
        yield (
            f"without the CA key, {', '.join(manual)} cannot renew certificates; reissue them within"
            f" {_CERTIFICATE_LIFE.days} days with `appliance certs issue MEMBER --replace --dir DIR --host HOST`,"
            " or use --ca-key all"
        )
