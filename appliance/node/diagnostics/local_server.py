"""Answer the questions about this member's PostgreSQL. The code for them is loaded only when they are asked."""

import json

from appliance.cluster.json_values import to_json
from appliance.node.instance.manager import LocalPostgres
from appliance.postgres.client.monitor import Monitor
from appliance.status.local_server import AskOverrides, AskServerLog


def answer(local: LocalPostgres, asked: AskServerLog | AskOverrides) -> bytes:
    from appliance.node.diagnostics.overrides import find_overrides
    from appliance.node.diagnostics.postgres_log import read_log

    config = local.config
    found: object
    if isinstance(asked, AskServerLog):
        found = read_log(config.name, local.data_dir, local.log_file, asked)
    else:
        monitor = Monitor(config.postgresql.socket_dir, config.postgresql.port)
        found = find_overrides(config.name, monitor, asked.names, local.desired.parameters)
    return json.dumps(to_json(found)).encode()
