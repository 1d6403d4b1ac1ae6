"""Answer the questions about this member's PostgreSQL. The code for them is loaded only when they are asked."""

import json
from collections.abc import Mapping
from pathlib import Path

from appliance.cluster.json_values import to_json
from appliance.config.model import NodeConfig
from appliance.postgres.client.monitor import Monitor
from appliance.status.local_server import AskOverrides, AskServerLog


def answer(config: NodeConfig, log_file: Path, own: Mapping[str, str], asked: AskServerLog | AskOverrides) -> bytes:
    """`own` has the parameters of node.yml, as last reloaded."""
    from appliance.node.diagnostics.overrides import find_overrides
    from appliance.node.diagnostics.postgres_log import read_log

    found: object
    if isinstance(asked, AskServerLog):
        found = read_log(config.name, config.postgresql.data_dir, log_file, asked)
    else:
        monitor = Monitor(config.postgresql.socket_dir, config.postgresql.port)
        found = find_overrides(config.name, monitor, asked.names, own)
    return json.dumps(to_json(found)).encode()
