"""The health checks of one real server, on a virtual clock."""

from dataclasses import replace

import psycopg

from appliance.config.model import NodeConfig
from appliance.node.health.checker import Checker, Server
from appliance.postgres.log.follower import ServerLog


class Checks:
    def __init__(self, member):
        self.member, self.now_s = member, 100.0
        self.restart_node()

    def restart_node(self):
        member = self.member
        document = {"name": "n1", "cluster": "shop", "members": {"n1": "127.0.0.1:7400"}, "state_dir": str(member.root)}
        log = ServerLog(member.data_dir, member.root / "log")
        self.checker = Checker(NodeConfig.read(document), member.monitor, log, lambda: self.now_s)

    def restart_server(self, **parameters):
        member = self.member
        member.stop()
        member.settings = replace(member.settings, parameters={**member.settings.parameters, **parameters})
        member.start()

    def after(self, seconds=20, reference=None):
        """Return the faults and alerts by code. With a reference, check as a standby does."""
        until_s, member = self.now_s + seconds, self.member
        while self.now_s < until_s:
            self.now_s += self.checker.step(Server(member.process.pid, member.binaries.major, not reference, reference))
        self.result = self.checker.result
        return {each.code: each for each in (*self.result.health.faults, *self.result.alerts)}

    def session(self, database="shop"):
        return psycopg.connect(self.member.monitor.conninfo(dbname=database), autocommit=True)

    def sql(self, *statements):
        with self.session() as session:
            for statement in statements:
                session.execute(statement)
