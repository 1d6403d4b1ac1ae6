"""Answer the question about this member's host and settings."""

import json
from functools import cache

from appliance.cluster.json_values import to_json
from appliance.features.tune import host, server
from appliance.features.tune.rules.proposal import AskHost, Survey
from appliance.frozen import replace
from appliance.ha.model.disk.storage import hangs
from appliance.node.features.service import Service
from appliance.postgres.client.database import Database
from appliance.postgres.config.check_values import refused_values
from appliance.postgres.log.files import current_file
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError


class TuneService(Service):
    def answer(self, _peer: str, _question: AskHost, /) -> bytes:
        try:
            found = self._survey()
        except PostgresError:
            found = Survey(problem="its PostgreSQL does not answer")
        except OSError as error:
            found = Survey(problem=str(error))
        return json.dumps(to_json(found)).encode()

    def _survey(self) -> Survey:
        snapshot, local, section = self.runtime.snapshot, self.node.local, self.node.config.postgresql
        if snapshot is None or hangs(snapshot.observation, snapshot.policy):
            return Survey(problem="it is starting, or its disk does not respond")
        state, major = self.node.cluster.view().state, local.binaries.major
        measured = replace(host.measure(self.node.config, state), major=major, has_lz4=has_lz4(local.binaries))
        if not state.initialised:
            return Survey(measured)
        database = Database(str(section.socket_dir), section.port, major, local.monitor.database)
        log = current_file(local.data_dir, local.log_file)
        return server.survey(database, measured, log, {name.lower() for name in local.desired.parameters})


@cache
def has_lz4(binaries: Binaries) -> bool:
    return not refused_values(binaries, {"wal_compression": "lz4"})
