"""Keep the files that reserve disk space for a start on a full disk."""

import os

from appliance.config.model import NodeConfig
from appliance.ha.model.disk.storage import is_full, may_hang
from appliance.ha.model.observation import FailedStart, StorageSeen
from appliance.node.instance.wal_reserve import WalReserve
from appliance.node.runtime.clock import boottime_s
from appliance.postgres.util.files import keep_reserve

_RESERVE_AGAIN_S = 60.0


class Reserves:
    """Used by the control loop only."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self._data_dir = config.postgresql.data_dir
        self._reserved_s = 0.0
        self.wal = WalReserve(self._data_dir)

    def renew(self, storage: StorageSeen | None, failed_start: FailedStart | None) -> None:
        """Re-create the disk space reserves once a minute, unless the disk is full or hung.

        An empty data directory gets none, because a cluster has yet to be created there.
        """
        self.wal.keep(storage)
        if failed_start is not None and is_full(storage) and not may_hang(storage):
            self.wal.release()  # a standby waits for free space
        now_s = boottime_s()
        if now_s - self._reserved_s < _RESERVE_AGAIN_S or is_full(storage) or may_hang(storage):
            return
        self._reserved_s = now_s
        keep_reserve(self._config.state_dir)
        if os.path.exists(self._data_dir / "PG_VERSION"):  # unlike Path.exists, it raises nothing
            keep_reserve(self._data_dir)
