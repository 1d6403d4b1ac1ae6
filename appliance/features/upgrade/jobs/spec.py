"""What the node passes to an upgrade job."""

import json
from pathlib import Path
from typing import Self

from appliance.cluster.json_values import from_json, to_json
from appliance.cluster.upgrade.values import Built, UpgradePlan
from appliance.cluster.values import Position
from appliance.frozen import frozen
from appliance.postgres.config.settings import Settings
from appliance.postgres.datadir.incarnation import NONE, Incarnation
from appliance.postgres.util.binaries import Binaries

MODULE = "appliance.features.upgrade.task"
RESULT_FILE = "result.json"
CHECK, REHEARSE = "check", "rehearse"


@frozen
class UpgradeSpec:
    step: str
    """an UpgradeStep, CHECK or REHEARSE"""
    member: str
    data_dir: Path
    settings: Settings
    """for the new version"""
    plan: UpgradePlan
    wal_dir: Path | None = None
    programs: tuple[Binaries, ...] = ()
    """those that are installed, of the plan's two versions"""
    incarnation: Incarnation = NONE
    """for the new directory"""
    checkpoint: Position | None = None
    """the old primary's shutdown checkpoint"""
    converted: Built | None = None
    source_id: str = ""
    """the ID that the old directory must have"""
    late: bool = False
    """the new version already runs on the primary"""
    keep_current: bool = False
    needs_session_module: bool = False
    """without it, the pooled ports would stop pooling by transaction"""

    @property
    def old(self) -> Binaries:
        return self._of(self.plan.old_major)

    @property
    def new(self) -> Binaries:
        return self._of(self.plan.new_major)

    def _of(self, major: int) -> Binaries:
        for binaries in self.programs:
            if binaries.major == major:
                return binaries
        raise ValueError(f"PostgreSQL {major} is not installed; install it, or set postgresql.bin_dirs in node.yml")

    def encode(self) -> str:
        return json.dumps(to_json(self), default=str)

    @classmethod
    def decode(cls, text: str) -> Self:
        given = json.loads(text)
        kinds = {"plan": UpgradePlan, "incarnation": Incarnation, "checkpoint": Position, "converted": Built}
        given |= {name: given[name] and from_json(kind, given[name]) for name, kind in kinds.items()}
        given |= {name: given[name] and Path(given[name]) for name in ("data_dir", "wal_dir")}
        programs = tuple(
            Binaries(Path(each["directory"]), each["version"], each["major"]) for each in given["programs"]
        )
        return cls(**{**given, "programs": programs, "settings": Settings.from_json(given["settings"])})
