"""Search the archive before a promotion that gives up data."""

from appliance.cluster.archive_replay.sources import running_replay
from appliance.features.declaration import Feature

FEATURE = Feature(
    "archive_replay",
    service=".service:ArchiveReplayService",
    active=lambda _config, snapshot, _: running_replay(snapshot.state),
    questions=("appliance.ha.model.backup.archive_search:SearchArchive",),
    answers=("appliance.ha.model.backup.archive_search:ArchiveSearched",),
)
