"""A host that is to join a cluster that runs."""

from dataclasses import replace

import yaml

from tests.harness.cluster import Cluster
from tests.harness.node import Node
from tests.harness.places import free_ports, give


def newcomer(cluster: Cluster, name: str, **more: object) -> Node:
    """A node with nothing but a file that says where things go."""
    like, (raft, http, postgres) = next(iter(cluster)), free_ports(3)
    place = replace(like.place, raft_port=raft, http_port=http, postgres_port=postgres)
    directory = cluster.directory / name
    text = yaml.safe_dump(like.config)
    for old, new in (
        (str(like.directory), str(directory)),
        (f":{like.place.raft_port}", f":{raft}"),
        (f":{like.place.http_port}", f":{http}"),
        (f":{like.place.postgres_port}", f":{postgres}"),
    ):
        text = text.replace(old, new)
    members = {**{n.name: n.config["members"][n.name] for n in cluster}, name: f"{place.host}:{raft}"}
    tls = {what: str(directory / "tls" / f"{what}.pem") for what in ("ca", "cert", "key")}
    node = Node(directory, place, yaml.safe_load(text) | {"name": name, "members": members, "tls": tls} | more)
    node.config_file.write_text(yaml.safe_dump(node.config))
    give(node.config_file)
    return node
