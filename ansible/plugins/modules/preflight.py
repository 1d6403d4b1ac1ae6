DOCUMENTATION = """
module: preflight
short_description: Check that this host can run a node, and report what is already installed
description: Fails with one message that lists every problem.
author: The pg-appliance authors
options:
  node_file:
    description: The node.yml that selects the cluster.
    type: path
    default: /etc/appliance/node.yml
  address:
    description: The address at which the other members reach this host.
    type: str
    required: true
  vips:
    description: Virtual IPs whose network interface the node must detect automatically.
    type: list
    elements: str
    default: []
  ports:
    description: Ports that must be free, unless this host is already a node.
    type: list
    elements: int
    required: true
  state_dir:
    description: The state directory. It will be owned by the node's user.
    type: path
    required: true
  data_dir:
    description: The data directory. Its parent will be owned by the node's user.
    type: path
    required: true
  owner:
    description: The node's user.
    type: str
    default: postgres
  major:
    description: The required PostgreSQL major version.
    type: int
    required: true
  during_upgrade:
    description: Accept a major upgrade that is in progress or unfinished.
    type: bool
    default: false
  free_mb:
    description: Free space in MB that a new node needs in both directories and in C(/opt).
    type: int
    required: true
"""

import os
import re
import shutil
import socket
import time
from ipaddress import ip_address
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.pg_appliance.cluster.plugins.module_utils import cli

MARK = b"Written by pg_appliance.cluster."
EXPORTERS = ("appliance-node-exporter", "appliance-postgres-exporter")
UNIT = re.compile(r"appliance(@[a-z][a-z0-9_-]*)?")


def services(file: Path) -> list:
    """Return the node's other units. The playbooks may stop a service only if its file contains MARK."""
    suffix = file.parent.name.removeprefix("appliance")
    files = {
        f"pgbouncer{suffix}": file.with_name("pgbouncer.ini"),
        **({} if suffix else {"haproxy": Path("/etc/haproxy/haproxy.cfg")}),
        f"appliance-firewall{suffix}": Path(f"/etc/appliance-firewall{suffix}.nft"),
        **{f"{name}{suffix}": Path(f"/etc/systemd/system/{name}{suffix}.service") for name in EXPORTERS},
    }
    return [name for name, path in files.items() if path.exists() and MARK in path.read_bytes()]


def neighbors(file: Path) -> dict:
    """Return the node.yml of each other node on this host, by unit."""
    others = (other for other in sorted(Path("/etc").glob("appliance*/node.yml")) if other != file)
    return {other.parent.name: other.read_text() for other in others if UNIT.fullmatch(other.parent.name)}


def cannot_listen(host, port):
    try:
        socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET).close()
    except OSError:
        return True
    return False


def problems(*, node_file, owner, address, ports, state_dir, data_dir, free_mb):
    if not Path("/run/systemd/system").is_dir():
        yield "this host does not run systemd"
    if address.startswith("127.") or cannot_listen(address, 0):
        yield f"other hosts cannot reach this host at {address}: set appliance_address"
    if not Path(node_file).exists():
        taken = (port for port in ports if cannot_listen("", port))
        yield from (
            f"port {port} is in use: stop the process that `ss -ltnp` shows, or choose another port" for port in taken
        )
        yield from of_disks(Path(state_dir), Path(data_dir), free_mb, owner)


def of_version(module, data_dir, major, during_upgrade):
    """Prefer the primary's version: after an upgrade or a rollback, this host's data directory may lag behind."""
    version = Path(data_dir, "PG_VERSION")
    if not version.exists():
        return
    view = cli.run(module, "status")[1] or {}
    if (upgrade := view.get("upgrade")) and upgrade["phase"] != "finish" and not during_upgrade:
        remedy = "run upgrade_postgres.yml with appliance_upgrade_step=finish or rollback"
        yield f"the upgrade to PostgreSQL {upgrade['new_major']} is unfinished: {remedy}"
    elif (found := str(cli.running_major(view) or version.read_text().strip())) != str(major):
        remedy = f"set appliance_postgres_version to {found} (only upgrade_postgres.yml changes the version)"
        yield f"the cluster in {data_dir} uses PostgreSQL {found}, not {major}: {remedy}"


def of_vips(vips):
    for vip in vips:
        try:
            family = socket.AF_INET6 if ip_address(vip).version == 6 else socket.AF_INET
            with socket.socket(family, socket.SOCK_DGRAM) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_DONTROUTE, 1)
                probe.connect((vip, 9))  # sends nothing
        except (ValueError, OSError):
            yield f"virtual IP {vip} is not in a subnet of this host: choose another, or set appliance_vip_interface"


def of_disks(state_dir, data_dir, free_mb, owner):
    for given in (state_dir, data_dir.parent):
        if given.exists() and given.owner() != owner and set(os.listdir(given)) - {"lost+found"}:
            yield f"{given} would become owned by {owner} but already contains other files: use a subdirectory"
        for parent in given.parents if owner != "postgres" else ():
            if parent.exists() and not parent.stat().st_mode & 0o001 and parent.owner() != owner:
                yield f"{owner} cannot reach {given}: run `chmod o+x {parent}`, or choose another directory"
    for directory in (state_dir, data_dir, Path("/opt")):
        found_mb = shutil.disk_usage(next(p for p in (directory, *directory.parents) if p.exists())).free >> 20
        if found_mb < free_mb:
            yield f"{directory} has {found_mb} MB free but needs {free_mb} MB"


def packages(module):
    if module.get_bin_path("dpkg-query"):
        listed = module.run_command(["dpkg-query", "-Wf", "${db:Status-Status} ${Package}\n"])[1]
        return [line.split()[1] for line in listed.splitlines() if line.startswith("installed")]
    return module.run_command(["rpm", "-qa", "--queryformat", "%{NAME}\n"])[1].split()


def main():
    options = {
        "address": {"required": True},
        "vips": {"type": "list", "elements": "str", "default": []},
        "ports": {"type": "list", "elements": "int", "required": True},
        "state_dir": {"type": "path", "required": True},
        "data_dir": {"type": "path", "required": True},
        "owner": {"default": "postgres"},
        "major": {"type": "int", "required": True},
        "during_upgrade": {"type": "bool", "default": False},
        "free_mb": {"type": "int", "required": True},
    }
    module = AnsibleModule({**cli.OPTIONS, **options}, supports_check_mode=True)
    host = dict(module.params)
    version = of_version(module, host["data_dir"], host.pop("major"), host.pop("during_upgrade"))
    if found := [*of_vips(host.pop("vips")), *problems(**host), *version]:
        module.fail_json(msg="; ".join(found))
    if module.run_command(["timedatectl", "show", "--property=NTPSynchronized", "--value"])[1].strip() != "yes":
        module.warn("the system clock is not synchronized: certificates and schedules depend on it, failover does not")
    state, file = Path(module.params["state_dir"]), Path(module.params["node_file"])
    module.exit_json(
        changed=False,
        time=time.time(),
        packages=packages(module),
        services=services(file),
        neighbors=neighbors(file),
        release=os.path.realpath(f"{cli.HOME}/current"),
        has_owner=module.run_command(["id", module.params["owner"]])[0] == 0,
        node_file=file.read_text() if file.exists() else "",
        has_authority=(state / "tls/ca.key").exists(),
        has_data=(state / "credentials.json").exists(),
        has_watchdog=Path("/dev/watchdog").exists(),
    )


if __name__ == "__main__":
    main()
