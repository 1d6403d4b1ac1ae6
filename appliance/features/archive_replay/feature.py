"""Search the archive before a promotion that gives up data."""

from appliance.features.declaration import Feature

FEATURE = Feature(
    "archive_replay",
    service=".service:ArchiveReplayService",
    active=lambda _config, snapshot, _: snapshot.state.running_replay,
    questions=("appliance.ha.model.backup.archive_search:SearchArchive",),
    answers=("appliance.ha.model.backup.archive_search:ArchiveSearched",),
)
