"""A server that archives with the node's pgBackRest configuration, and the backup jobs, without a node process."""

import json
import time
from dataclasses import replace

from appliance.cluster.backup.values import Target
from appliance.cluster.config import read_policy
from appliance.cluster.json_values import from_json
from appliance.config.model import NodeConfig
from appliance.features.backup.host import prepare, site_of
from appliance.features.backup.jobs import specs
from appliance.features.backup.repository import Repository
from appliance.features.backup.runtime.context import MODULE
from appliance.node.instance.archive_settings import archive_parameters
from appliance.postgres.datadir.incarnation import Incarnation
from appliance.postgres.jobs.runner import Job
from tests.harness.certificates import write
from tests.harness.s3 import S3_SECRETS
from tests.postgres.instance.conftest import Member, ended
from tests.unit.cluster.backups import enabled
from tests.unit.cluster.building import STANZA, state

STATE = enabled(state())
POLICY = read_policy(STATE.config.document)


def configured(server: Member, backup: dict) -> NodeConfig:
    """Write the host's files for this section `backup`."""
    write(server.root / "secrets", f"{S3_SECRETS}cipher_pass: tested\n".encode())
    place = {"listen": f"127.0.0.1:{server.port}", "data_dir": str(server.data_dir), "socket_dir": str(server.root)}
    names = {"name": server.name, "cluster": "shop", "members": {server.name: "127.0.0.1:7400"}}
    backup = {**backup, "secrets_file": str(server.root / "secrets")}
    config = NodeConfig.read({**names, "state_dir": str(server.root), "postgresql": place, "backup": backup})
    prepare(config)
    return config


class Archiving:
    def __init__(self, server: Member, backup: dict, limit_s: float = 60.0) -> None:
        """Start an initialized server, whose archiver is paused."""
        self.server, self.limit_s, self.config = server, limit_s, configured(server, backup)
        self.site = site_of(self.config, server.binaries, POLICY)
        self.command = archive_parameters(self.config, STATE, POLICY, {})["archive_command"]
        server.settings = replace(server.settings, parameters={**server.settings.parameters, "archive_mode": "on"})
        server.start()
        Repository(self.site, STANZA).create()

    def archive_with(self, command: str) -> None:
        """An empty command pauses the archiver."""
        server = self.server
        server.settings = replace(
            server.settings, parameters={**server.settings.parameters, "archive_command": command}
        )
        server.reload()
        server.until(lambda _: server.value("SHOW archive_command") == command)

    def switch(self) -> str:
        self.server.sql("SELECT pg_current_xact_id()")
        return self.server.value("SELECT pg_walfile_name(pg_switch_wal())")

    def drain(self, command: str = "") -> None:
        """Archive all WAL up to now."""
        self.archive_with(command or self.command)
        marker = self.server.data_dir / f"pg_wal/archive_status/{self.switch()}.ready"
        until_s = time.monotonic() + self.limit_s
        while marker.exists():
            assert time.monotonic() < until_s, self.server.log()[-3000:]
            time.sleep(0.02)

    def run(self, spec: specs.Spec) -> specs.Result:
        place = self.config.backup_dir / "task"
        seen = ended(Job.launch("task", MODULE, specs.encode(self.site, spec), place), self.limit_s)
        assert seen.ok, seen
        return from_json(specs.Result, json.loads((place / specs.RESULT_FILE).read_bytes()))

    def back_up(self) -> None:
        self.drain()
        Repository(self.site, STANZA).back_up(
            specs.TakeBackup(specs.Listing(STANZA), "first", True, 1), lambda *_: None
        )

    def restore(self, target: Target) -> None:
        """Plan and stage a restore, which ends in `site.restored_dir`."""
        planned = self.run(specs.Resolve(specs.Listing(STANZA, 1, ()), target, False))
        assert not planned.code, planned
        self.run(specs.Stage(str(time.time()), planned.plan, 2, Incarnation("restored"), False))
