DOCUMENTATION = """
module: preflight
short_description: Whether this host can be a node, and what it has already
description: Fails with all that is wrong in one line.
author: The pg-appliance authors
options:
  address:
    description: By which the other members reach this host.
    type: str
    required: true
  vips:
    description: Virtual IPs whose interface the node is to find by itself.
    type: list
    elements: str
    default: []
  ports:
    description: Nobody listens there, unless this is a node already.
    type: list
    elements: int
    required: true
  state_dir:
    description: It will belong to postgres.
    type: path
    required: true
  data_dir:
    description: What it lies in will belong to postgres.
    type: path
    required: true
  major:
    description: The version of PostgreSQL that is wanted.
    type: int
    required: true
  free_mb:
    description: What a new node needs in both directories and in C(/opt).
    type: int
    required: true
"""

import os
import shutil
import socket
import time
from ipaddress import ip_address
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.pg_appliance.cluster.plugins.module_utils import cli

MARK = b"Written by pg_appliance.cluster."
SERVICES = {
    "pgbouncer": Path("/etc/appliance/pgbouncer.ini"),
    "haproxy": Path("/etc/haproxy/haproxy.cfg"),
    "appliance-firewall": Path("/etc/appliance-firewall.nft"),
}
"""Each is the playbooks' to stop if its file has the mark."""


def cannot_listen(host, port):
    try:
        socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET).close()
    except OSError:
        return True
    return False


def problems(address, ports, state_dir, data_dir, major, free_mb):
    if not Path("/run/systemd/system").is_dir():
        yield "it does not run systemd"
    if address.startswith("127.") or cannot_listen(address, 0):
        yield f"{address} is no address by which others reach this host: set appliance_address"
    version = Path(data_dir, "PG_VERSION")
    if version.exists() and (found := version.read_text().strip()) != str(major):
        yield f"{data_dir} is of PostgreSQL {found}, not {major}: set appliance_postgres_version"
    if not Path(cli.CONFIG).exists():
        taken = (port for port in ports if cannot_listen("", port))
        yield from (f"port {port} is in use: stop what `ss -ltnp` shows there, or choose another one" for port in taken)
        yield from of_disks(Path(state_dir), Path(data_dir), free_mb)


def of_vips(vips):
    for vip in vips:
        try:
            family = socket.AF_INET6 if ip_address(vip).version == 6 else socket.AF_INET
            with socket.socket(family, socket.SOCK_DGRAM) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_DONTROUTE, 1)
                probe.connect((vip, 9))  # sends nothing
        except (ValueError, OSError):
            yield f"virtual IP {vip} lies in no network of this host: choose another, or set appliance_vip_interface"


def of_disks(state_dir, data_dir, free_mb):
    for given in (state_dir, data_dir.parent):
        if given.exists() and given.owner() != "postgres" and set(os.listdir(given)) - {"lost+found"}:
            yield f"{given} would be given to postgres, and has files of others: go one directory deeper"
    for directory in (state_dir, data_dir, Path("/opt")):
        found_mb = shutil.disk_usage(next(p for p in (directory, *directory.parents) if p.exists())).free >> 20
        if found_mb < free_mb:
            yield f"{directory} has {found_mb} MB free, and needs {free_mb}"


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
        "major": {"type": "int", "required": True},
        "free_mb": {"type": "int", "required": True},
    }
    module = AnsibleModule(options, supports_check_mode=True)
    host = dict(module.params)
    if found := [*of_vips(host.pop("vips")), *problems(**host)]:
        module.fail_json(msg="; ".join(found))
    if module.run_command(["timedatectl", "show", "--property=NTPSynchronized", "--value"])[1].strip() != "yes":
        module.warn("a clock is not synchronised: failovers do not depend on that, certificates and schedules do")
    state, file = Path(module.params["state_dir"]), Path(cli.CONFIG)
    module.exit_json(
        changed=False,
        time=time.time(),
        cores=os.cpu_count(),
        memory_mb=os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") >> 20,
        packages=packages(module),
        services=[name for name, path in SERVICES.items() if path.exists() and MARK in path.read_bytes()],
        node_file=file.read_text() if file.exists() else "",
        has_authority=(state / "tls/ca.key").exists(),
        has_data=(state / "credentials.json").exists(),
        has_watchdog=Path("/dev/watchdog").exists(),
    )


if __name__ == "__main__":
    main()
