"""The bounds of figures whose benchmark sets none itself, in each figure's unit. They apply to the default mode."""

from dataclasses import replace

from tests.bench.events import PARTITIONS
from tests.bench.result import Result

_CUTS = PARTITIONS.keys() - {"vanished"}
LIMITS = {
    "host-lost-500ms": 2,
    **dict.fromkeys(_CUTS, 4),
    **{f"{name}-healed": 10 for name in _CUTS},
    "health-p99": 5,
    "health-stopping-p99": 5,
    "cli-help": 250,
    "cli-status": 500,
    "config": 1,
    "scale-loop": 200,
    "page-paint": 300,
    "page-verdict": 300,
    "page-browser": 1,
    "page-1": 1,
    "page-50": 10,
    "raft-commit-leader": 5,
    "raft-commit-follower": 10,
    "raft-barrier-leader": 5,
    "raft-barrier-follower": 5,
    "raft-kill": 1000,
    "raft-transfer": 100,
    "raft-idle": 0.6,
}
GOALS = {"health": 2000, "health-stopping": 2000}


def bounded(result: Result) -> Result:
    return replace(result, limit=LIMITS.get(result.name, result.limit), goal=GOALS.get(result.name, result.goal))
