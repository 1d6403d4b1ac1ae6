"""`appliance adopt plan`: write node.yml for the server that runs on this host."""

import socket
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import psutil

from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Table, say
from appliance.cluster.addresses import join_address, parse_address
from appliance.cluster.config import merged
from appliance.config.instances import DEFAULT_STATE_DIR
from appliance.features.adopt import environment, mapping
from appliance.features.adopt.cli import node_file
from appliance.features.adopt.managers import host
from appliance.features.adopt.managers.patroni import Patroni
from appliance.features.adopt.managers.patroni_config import section
from appliance.features.adopt.managers.plain import Described, Plain, debian_data_dir
from appliance.features.adopt.managers.repmgr import Repmgr
from appliance.features.adopt.server import Server, read_server
from appliance.node.runtime.privileges import run_user
from appliance.postgres.datadir.directory import postmaster_pid
from appliance.postgres.datadir.incarnation import read_incarnation
from appliance.postgres.util.binaries import MAJORS

_RAFT_PORT = 7400


def plan(sources: Mapping[str, str], name: str, cluster: str, members: Sequence[str], *, dry_run: bool) -> None:
    """`sources` has the value of each of --patroni, --repmgr, --debian and --pgdata."""
    given = {source: value for source, value in sources.items() if value}
    if len(given) != 1:
        raise CommandError(Code.USAGE, f"name the server with exactly one of {', '.join(f'--{s}' for s in sources)}")
    ((source, value),) = given.items()
    path, manager = node_file.path_of("adopt plan"), _manager(source, value)
    base = node_file.read(path)
    with node_file.refusing():
        server = _server(manager.data_dir, Path(str(base.get("state_dir", DEFAULT_STATE_DIR))))
        found = manager.describe(server)
    file = str(Path(value).absolute()) if source in {"patroni", "repmgr"} else None
    adopt = merged({}, {"from": source, "file": file, "not_kept": dict(sorted(found.not_kept.items())) or None})
    defaults = {"cluster": value.partition("/")[2]} if source == "debian" else {}
    identity = _identity({**defaults, **base}, found, name, cluster, members)
    own_address = str(identity["members"][identity["name"]])
    settings = {**identity, **_settings(base, found, server, own_address), **identity, "adopt": adopt}
    text = node_file.rendered(path, settings)
    if dry_run:
        say(sys.stdout, text.rstrip("\n"))
        return
    node_file.write(path, text, run_user().pw_gid, ".before-adoption")
    if found.not_kept:
        say(sys.stdout, *Table(["NOT KEPT", "REASON"], [list(row) for row in sorted(found.not_kept.items())]).lines())
    say(
        sys.stdout,
        f"✓ wrote {path} for {identity['name']}; nothing else was changed",
        "Next: do the same on the other hosts, start the nodes, and run `appliance adopt --dry-run`.",
    )


def _manager(source: str, value: str) -> Plain:
    if source == "debian":
        return Plain(debian_data_dir(value))
    path = Path(value).absolute()
    if source != "patroni" and not host.existing(path):  # Patroni can run on its variables alone
        raise CommandError(Code.USAGE, f"--{source}: {path} does not exist")
    return Patroni(path) if source == "patroni" else {"repmgr": Repmgr, "pgdata": Plain}[source](path)


def _server(data_dir: Path, state_dir: Path) -> Server:
    if not (data_dir / "PG_VERSION").exists():
        raise CommandError(Code.USAGE, f"{data_dir} is not a PostgreSQL data directory")
    version, user = (data_dir / "PG_VERSION").read_text().strip(), run_user()
    problem = ""
    if not version.isdecimal() or int(version) not in MAJORS:
        problem = f"PostgreSQL {version} is outside the supported range {MAJORS[0]} to {MAJORS[-1]}; upgrade it first"
    elif data_dir.stat().st_uid != user.pw_uid:
        problem = f"{data_dir} does not belong to {user.pw_name}, the user that the node runs as"
    elif read_incarnation(data_dir).id:
        problem = f"{data_dir} belongs to an appliance node already; its state_dir may be {state_dir}"
    if problem:
        raise CommandError(Code.REFUSED, f"{problem} (adopt.server)")
    with host.as_owner(data_dir):
        return read_server(data_dir)


def _identity(
    base: Mapping[str, Any], found: Described, name: str, cluster: str, members: Sequence[str]
) -> dict[str, Any]:
    """Options win over the old manager's names, and those over an existing node.yml."""
    name = name or found.name or str(base.get("name") or socket.gethostname().partition(".")[0])
    known = section(base, "members")
    hosts = {member: known.get(member) or join_address(address, _RAFT_PORT) for member, address in found.hosts.items()}
    listed = {**known, **hosts, **dict(map(_member, members))}
    if name not in listed:
        hint = f"list every host with --member NAME=HOST, starting with --member {name}=ADDRESS, or pass --name"
        raise CommandError(Code.USAGE, f"the members are not known, or {name} is not among them; {hint}")
    return {"name": name, "cluster": cluster or found.cluster or base.get("cluster") or "main", "members": listed}


def _member(text: str) -> tuple[str, str]:
    name, _, address = text.partition("=")
    if not name or not address:
        raise CommandError(Code.USAGE, f"--member: {text!r} is not NAME=HOST; use for example pg1=10.0.0.11")
    return name, address if parse_address(address) else join_address(address.strip("[]"), _RAFT_PORT)


def _settings(base: Mapping[str, Any], found: Described, server: Server, own_address: str) -> dict[str, object]:
    """Add the server to an existing node.yml. A new cluster's `initdb` and `bootstrap` settings do not apply."""
    kept = {key: value for key, value in base.items() if key not in {"bootstrap", "initdb"}}
    if found.node.get("role") == "witness":
        return {**kept, **found.node}
    running = server.running
    document = merged(section(section(base, "bootstrap"), "config"), {"postgresql": None})
    if found.document.get("synchronous_mode") == "off":
        document.pop("synchronous_mode_strict", None)
    by_role = section(found.document, "postgresql")
    own_role = section(by_role, "parameters_replica" if server.standby else "parameters_primary")
    hidden = {name.lower() for name in (*own_role, *section(by_role, "parameters"))}
    proposed = mapping.proposed_parameters(server)
    parameters = {name: value for name, value in proposed.items() if name.lower() not in hidden}
    with host.as_owner(server.data_dir):
        rules = {"pg_hba": list(server.lines("hba_file")), "pg_ident": list(server.lines("ident_file")) or None}
    document |= {**found.document, "postgresql": merged(merged({}, {"parameters": parameters, **rules}), by_role)}
    delay = running["recovery_min_apply_delay"] if server.standby else "0"
    postgresql = {
        "listen": mapping.listen(running["listen_addresses"], running["port"], own_address),
        "data_dir": str(server.data_dir),
        "bin_dir": str(Path(psutil.Process(postmaster_pid(server.data_dir)).exe().removesuffix(" (deleted)")).parent),
        "socket_dir": None if server.socket_dir.is_relative_to(server.data_dir.resolve()) else str(server.socket_dir),
        "wal_dir": None,
        **({"client_ca": str(server.client_ca)} if server.client_ca and base.get("tls") else {}),
        "environment": environment.carried({**found.environment, **server.environment}),
    }
    # The load balancers' health checks keep the protocol that Patroni's API has.
    https: Mapping[str, object] = {"http": {"tls": False}} if "listen" in section(found.node, "http") else {}
    if "restapi.certfile" in found.not_kept and base.get("tls"):
        https = {"http": {"tls": True}}
    never_elected = {"nofailover": True, "failover_priority": None, "sync_priority": None}
    delayed = {} if delay == "0" else {"tags": {"apply_delay": delay, **never_elected}}
    for patch in (found.node, {"postgresql": postgresql}, https, delayed):
        kept = merged(kept, patch)
    return {**kept, "bootstrap": {"config": document}}
