"""The units, default paths and users of a host's nodes. A host has one node for each of its clusters.

Every command imports this module, so it must import nothing slow.
"""

import os
import re
from pathlib import Path
from typing import NamedTuple

ETC = Path("/etc")
DEFAULT = "default"
"""Stands for the node of appliance.service, whose unit and paths have no name in them."""
USER_PREFIX = "postgres-"
NAME = re.compile(r"[a-z][a-z0-9_-]{0,22}")
"""With USER_PREFIX, it fits the 32 characters of a user name."""
DEFAULT_STATE_DIR = Path("/var/lib/appliance")
SOCKET = "run/api.sock"
"""Relative to the state directory."""
SERVER_TLS = "server-tls"
SERVER_CA = f"{SERVER_TLS}/ca.crt"


class Instance(NamedTuple):
    name: str = DEFAULT

    @property
    def named(self) -> bool:
        return self.name != DEFAULT

    @property
    def unit(self) -> str:
        return f"appliance@{self.name}" if self.named else "appliance"

    @property
    def user(self) -> str:
        return USER_PREFIX + self.name if self.named else "postgres"

    @property
    def config(self) -> Path:
        return ETC / self.unit / "node.yml"

    @property
    def state_dir(self) -> Path:
        return DEFAULT_STATE_DIR.with_name(self.unit)


def instance_of(config: Path) -> Instance:
    """Return the named instance that this node.yml belongs to, or else the default one."""
    config = config.absolute()
    instance = Instance(config.parent.name.partition("@")[2])
    return instance if NAME.fullmatch(instance.name) and instance.config == config else Instance()


def installed() -> list[Instance]:
    """Return the instances that have a node.yml, or a directory for it that this user cannot search."""
    found = {Instance(), *(instance_of(directory / "node.yml") for directory in ETC.glob("appliance@*"))}
    return sorted(instance for instance in found if _may_exist(instance.config))


def _may_exist(file: Path) -> bool:
    return os.path.lexists(file) or (os.path.isdir(file.parent) and not os.access(file.parent, os.X_OK))
