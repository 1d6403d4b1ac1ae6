"""The invariant on data: no acknowledged row disappears, unless a request that named the loss was accepted."""

from appliance.cluster.backup.commands import Restored
from appliance.cluster.upgrade.commands import RestoreGeneration
from tests.simulation.cluster.checks import Checks
from tests.simulation.raft.checks import Violation


def rows_of(wal):
    return {record.value for record in wal.records}


class Ledger:
    """Takes the place of `Checks` for all sites. It compares rows, because an upgrade replaces the WAL."""

    tried, streams = Checks.tried, Checks.streams

    def __init__(self, world):
        self.world = world
        self.rows = {}
        """each acknowledged row, with the system identifier under which it was written"""
        self.restores = {}
        """by request: the rows up to the target"""
        self.rollbacks = set()
        """the requests with --allow-data-loss"""
        self.forced = None
        """the site whose promotion may lose rows"""
        self.drops = set()
        """the databases that a request has named since the data were last replaced"""
        self.writer, self.acknowledged_s = None, 0.0
        self._verified, self._replacements = set(), set()

    def judge(self, state, command):
        applied, key = self.tried(state, command), (state.name, state.epoch)
        replaces = isinstance(command, Restored | RestoreGeneration) and applied.refused is None
        if replaces and key not in self._replacements:
            self._replacements.add(key)
            self.world.count(type(command).__name__)
            self.drops.clear()
            if isinstance(command, Restored):
                self._keep(self.restores[command.id])
            elif state.upgrade.operation in self.rollbacks:
                self._keep({row for row, system in self.rows.items() if system != state.system_identifier})
        return applied

    def _keep(self, rows):
        self.rows = {row: system for row, system in self.rows.items() if row in rows}

    def acknowledged(self, server, commit):
        if server not in self._verified:
            if self.writer is not None and server.world is not self.writer.world:
                self.world.count("writes moved to another site")
                if server.world is self.forced:
                    self._keep(rows_of(server.wal))
                self.forced = None
            self.verify(server)
            self._verified.add(server)
            self.writer = server
        self.rows[commit.value] = server.directory.system_identifier
        self.acknowledged_s = self.world.now_s

    def verify(self, server):
        if lost := self.rows.keys() - rows_of(server.wal):
            raise Violation(f"{server.host.name} lacks {len(lost)} acknowledged rows, from {min(lost)} on")

    def dropped(self, site, database):
        if (site, database) not in self.drops:
            raise Violation(f"{site.name} drops database {database}, which no request has named for these data")
        self.world.count("dropped")

    def _checked_elsewhere(self, *_):
        """The profiles of a single cluster check reads, promotions and the choice of a primary."""

    read = writable = promoted = chosen = _checked_elsewhere
