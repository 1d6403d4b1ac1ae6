"""Find what the clusters of an inventory, or of one machine, cannot share.

Each host of the inventory is one node. Several of them can be the same machine. `hostvars` lacks the defaults of roles,
so those that matter here are repeated.
"""

import posixpath
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations, product
from pathlib import PurePosixPath
from typing import Any

from ansible.module_utils.parsing.convert_bool import boolean
from ansible.utils.vars import merge_hash

Variables = Mapping[str, Any]
Hosts = Mapping[str, Variables]
Groups = Mapping[str, Sequence[str]]
NAME = re.compile(r"[a-z][a-z0-9_-]{0,22}")
PORTS = {"raft": 7400, "http": 8008, "postgres": 5432, "pgbouncer": 6432, "backup": 8432}
STORES = ("path", "s3", "azure", "gcs")
EXPORTER_PORTS = (9100, 9187)
HAPROXY_PORTS = {"haproxy": 5000, "haproxy_replica": 5001}


@dataclass(frozen=True)
class Claim:
    """What a node takes on its machine."""

    unit: str
    cluster: str
    ports: set[str]
    directories: list[PurePosixPath]
    vips: set[str]
    watchdog: str


def _on(own: Variables, name: str) -> bool:
    return boolean(own.get(f"appliance_{name}", False), strict=False)


def _cluster(own: Variables) -> str:
    return str(own.get("appliance_cluster", "main"))


def unit_suffix(own: Variables) -> str:
    return f"@{_cluster(own)}" if _on(own, "instance") else ""


def placement(own: Variables) -> dict[str, Any]:
    """Return the unit, paths and ports of an inventory host."""
    suffix = unit_suffix(own)
    unit, offset = f"appliance{suffix}", int(own.get("appliance_port_offset", 0))
    return {
        "suffix": suffix,
        "unit": unit,
        "file": f"/etc/{unit}/node.yml",
        "state_dir": own.get("appliance_state_dir", f"/var/lib/{unit}"),
        "data_dir": own.get("appliance_data_dir", f"/var/lib/postgresql/{unit}/data"),
        "watchdog": own.get("appliance_watchdog", "off" if suffix else "automatic"),
        **{f"{key}_port": own.get(f"appliance_{key}_port", port + offset) for key, port in PORTS.items()},
    }


def _claim(unit: str, node: Variables) -> Claim:
    """Read the content of a node.yml."""
    raft, http, postgres, vip, backup = (node.get(key) or {} for key in ("raft", "http", "postgresql", "vip", "backup"))
    data, state_dir = node.get("role") != "witness", node.get("state_dir") or "/var/lib/appliance"
    ports = [raft.get("listen", PORTS["raft"]), http.get("listen", PORTS["http"])]
    directories = [state_dir, raft.get("dir"), posixpath.dirname((postgres.get("data_dir") or "").rstrip("/"))]
    if data:
        ports.append(postgres.get("listen", PORTS["postgres"]))
        ports += [node[key].get("port", PORTS[key]) for key in ("pgbouncer", "backup") if node.get(key) is not None]
        directories += [postgres.get("wal_dir"), backup.get("repository", {}).get("path")]
        directories.append((backup.get("second") or {}).get("repository", {}).get("path"))
    watchdog = node["watchdog"] if isinstance(node.get("watchdog"), Mapping) else {"mode": node.get("watchdog")}
    device = watchdog.get("device", "/dev/watchdog") if data and (watchdog.get("mode") or "off") != "off" else ""
    return Claim(
        unit=unit,
        cluster=str(node.get("cluster")),
        ports={str(port).rpartition(":")[2] for port in ports},
        directories=[PurePosixPath(posixpath.normpath(path)) for path in directories if path],
        vips={vip[key].partition("/")[0] for key in ("primary", "replica") if vip.get(key)},
        watchdog="/dev/watchdog" if device == "/dev/watchdog0" else device,
    )


def _repositories(own: Variables) -> tuple[Variables, Variables]:
    """Return the locations of the first and the second backup repository."""
    given = own.get("appliance_backup_second")
    second = given if isinstance(given, Mapping) else {}
    return (
        {store: place for store in STORES if (place := own.get(f"appliance_backup_{store}"))},
        {store: place for store in STORES if (place := second.get(store))},
    )


def _planned(own: Variables) -> Claim:
    place, (first, second) = placement(own), _repositories(own)
    node = {
        "cluster": _cluster(own),
        "role": own.get("appliance_role"),
        "state_dir": place["state_dir"],
        "raft": {"listen": place["raft_port"]},
        "http": {"listen": place["http_port"]},
        "postgresql": {"listen": place["postgres_port"], "data_dir": place["data_dir"]},
        "pgbouncer": {"port": place["pgbouncer_port"]} if _on(own, "pgbouncer") else None,
        "vip": {"primary": own.get("appliance_vip"), "replica": own.get("appliance_replica_vip")},
        "watchdog": place["watchdog"],
    }
    if first:
        node["backup"] = {"port": place["backup_port"], "repository": first, "second": {"repository": second}}
    claim = _claim(place["unit"], merge_hash(node, dict(own.get("appliance_node") or {})))
    if _on(own, "firewall"):  # its rules cover these ports even if nothing listens
        claim.ports.update(str(place[key]) for key in ("postgres_port", "pgbouncer_port"))
    if own.get("groups", {}).get("monitoring") and ("appliance_exporters" not in own or _on(own, "exporters")):
        claim.ports.update(str(port + int(own.get("appliance_port_offset", 0))) for port in EXPORTER_PORTS)
    if not place["suffix"] and (_on(own, "haproxy") or _on(own, "firewall")):
        claim.ports.update(str(own.get(f"appliance_{key}_port", port)) for key, port in HAPROXY_PORTS.items())
    return claim


def _collisions(one: Claim, other: Claim) -> Iterator[str]:
    if one.cluster == other.cluster:
        yield f"both belong to the cluster {one.cluster}: give each cluster its own appliance_cluster"
        return
    if one.unit == other.unit:
        yield f"both use {one.unit}.service: set appliance_instance=true for the new cluster"
        return
    if ports := sorted(one.ports & other.ports):
        yield f"both use port {', '.join(ports)}: give each cluster its own appliance_port_offset"
    for path, theirs in product(one.directories, other.directories):
        if path.is_relative_to(theirs) or theirs.is_relative_to(path):
            yield f"their directories {path} and {theirs} overlap: give each cluster its own"
            break
    if one.watchdog and one.watchdog == other.watchdog:
        yield f"both use {one.watchdog}, which serves only one guard: set appliance_watchdog=off for one cluster"


def _shared_vips(one: Claim, other: Claim) -> Iterator[str]:
    for vip in sorted(one.vips & other.vips) if one.cluster != other.cluster else ():
        yield f"the clusters {one.cluster} and {other.cluster} have the same virtual IP, {vip}: set it for one only"


def _machine(name: str, own: Variables) -> set[object]:
    """Return the node's address and its SSH endpoint. Hosts that have either in common are the same machine."""
    host = own.get("ansible_host", name)
    return {own.get("appliance_address", host), (host, str(own.get("ansible_port", 22)))}


def _of_second_repository(own: Variables) -> Iterator[str]:
    if not own.get("appliance_backup_second"):
        return
    first, second = _repositories(own)
    if len(second) != 1:
        yield "appliance_backup_second must be a mapping with exactly one of path, s3, azure and gcs"
    elif not first:
        yield "appliance_backup_second needs a first repository: set appliance_backup_path, _s3, _azure or _gcs"
    elif first == second:
        yield "appliance_backup_second names the first repository again: choose another place"


def _of_host(own: Variables, groups: Groups) -> Iterator[str]:
    yield from _of_second_repository(own)
    offset, most = str(own.get("appliance_port_offset", 0)), 65535 - max(PORTS.values())
    if not offset.isdecimal() or int(offset) > most:
        yield f"appliance_port_offset is {offset!r}: use a number from 0 to {most}"
    try:
        if not boolean(own.get("appliance_instance", False)):
            return
    except TypeError:
        yield "appliance_instance is true or false: appliance_cluster is the name, and --limit selects a cluster"
        return
    if not NAME.fullmatch(name := _cluster(own)) or name == "default":
        yield (
            f"appliance_cluster {name!r} cannot name a unit and a user: use at most 23 lower-case letters, digits, '_'"
            " and '-', starting with a letter, and not 'default'"
        )
    unsupported = {
        "Citus": "appliance_citus_group" in own,
        "linked sites": groups.get("peer_site") or groups.get("arbiter") or own.get("appliance_standby_of"),
        "adoption": own.get("appliance_adopt_from", "none") != "none",
    }
    yield from (f"appliance_instance cannot be combined with {what}" for what, used in unsupported.items() if used)
    if _on(own, "haproxy") or "balancers" in own.get("group_names", ()):
        yield "a machine has one HAProxy: turn off appliance_haproxy for this cluster, and use a host in `balancers`"
    if any("path" in each for each in _repositories(own)) and str(own.get("appliance_instance_uid", 0)) == "0":
        yield "a backup directory needs the same UID on all hosts: set appliance_instance_uid"


def _of_pairs(nodes: Hosts) -> Iterator[str]:
    claims = {name: _planned(own) for name, own in nodes.items()}
    machines = {name: _machine(name, own) for name, own in nodes.items()}
    for one, other in combinations(nodes, 2):
        yield from _shared_vips(claims[one], claims[other])
        if machines[one] & machines[other]:
            found = list(_collisions(claims[one], claims[other]))
            if nodes[one].get("appliance_source", "") != nodes[other].get("appliance_source", ""):
                found.append("they share one installation: use the same appliance_source")
            uids = {str(nodes[name].get("appliance_instance_uid", 0)) for name in (one, other)}
            if len(uids) == 1 and uids != {"0"} and _on(nodes[one], "instance") and _on(nodes[other], "instance"):
                found.append("they have the same appliance_instance_uid: give each cluster its own")
            yield from (f"{one} and {other} are the same machine, and {problem}" for problem in found)


def cluster_problems(groups: Groups, hostvars: Hosts) -> list[str]:
    """Check the inventory alone, before any connection."""
    nodes = {name: hostvars[name] for name in groups["nodes"]}
    if found := [f"{name}: {problem}" for name, own in nodes.items() for problem in _of_host(own, groups)]:
        return found
    offsets: dict[str, set[int]] = {}
    for own in nodes.values():
        offsets.setdefault(_cluster(own), set()).add(int(own.get("appliance_port_offset", 0)))
    found = [f"{name}: use one appliance_port_offset for all its hosts" for name in offsets if len(offsets[name]) > 1]
    if any("appliance_citus_group" in own for own in nodes.values()):
        return found
    if len(offsets) > 1:
        if groups.get("peer_site") or groups.get("arbiter"):
            found.append(f"a linked site needs its own inventory, but `nodes` has the clusters {', '.join(offsets)}")
        for kind in ("balancer", "router"):
            unassigned = (name for name in groups.get(f"{kind}s", ()) if _cluster(hostvars[name]) not in offsets)
            found += [f"{name}: set appliance_cluster to the cluster that this {kind} serves" for name in unassigned]
    if len(offsets) > 1 or any(_on(own, "instance") for own in nodes.values()):
        found += dict.fromkeys(_of_pairs(nodes))
    return found


def neighbor_problems(own: Variables, installed: Hosts) -> list[str]:
    """Compare a host with the node.yml files of its machine's other units, which may be from other inventories."""
    claim, found = _planned(own), []
    for other in (_claim(unit, node or {}) for unit, node in installed.items()):
        found += [f"this machine also has {other.unit}.service, and {each}" for each in _collisions(claim, other)]
        found += _shared_vips(claim, other)
    return found


def servers(name: str, groups: Groups, hostvars: Hosts, installed: Hosts) -> int:
    """Count the installed and planned PostgreSQL servers on a host's machine."""
    machine = _machine(name, hostvars[name])
    planned = (hostvars[other] for other in groups["nodes"] if _machine(other, hostvars[other]) & machine)
    roles = {unit: (node or {}).get("role") for unit, node in installed.items()}
    roles |= {f"appliance{unit_suffix(own)}": own.get("appliance_role") for own in planned}
    return max(1, sum(role != "witness" for role in roles.values()))


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        return {each.__name__: each for each in (unit_suffix, placement, cluster_problems, neighbor_problems, servers)}
