"""The list of features. The rest of the appliance finds them here."""

from collections.abc import Mapping
from importlib import import_module

from appliance.features.declaration import Feature, Reference

NAMES = (
    "slots",
    "reload",
    "tune",  # before "backup", which tests the configuration of a bootstrap
    "backup",
    "archive_replay",
    "adopt",
    "upgrade",
    "zones",
    "standby",
    "link",
    "sites",
    "citus",
    "declared",
    "withdrawals",
    "prewarm",
    "integrity",
    "commit_wait",
    "sessions",
    "router",
    "activity",
)
FEATURES: tuple[Feature, ...] = tuple(import_module(f"{__package__}.{name}.feature").FEATURE for name in NAMES)
MESSAGES: Mapping[str, tuple[Feature, Reference]] = {
    reference.partition(":")[2]: (feature, reference)
    for feature in FEATURES
    for reference in (*feature.questions, *feature.answers)
}
"""By the name of the type, which identifies a message between nodes."""
