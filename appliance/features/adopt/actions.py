"""A member's actions in an adoption. runtime/handlers.py performs them."""

from dataclasses import dataclass

from appliance.ha.model.actions import FeatureAction


@dataclass(frozen=True, slots=True)
class PrepareServer(FeatureAction):
    """Save the original files, set up the passwords, roles and slots, and then give the data directory an ID."""


@dataclass(frozen=True, slots=True)
class StopServer(FeatureAction):
    """Signal the postmaster, whichever process started it."""

    immediate: bool = False


@dataclass(frozen=True, slots=True)
class StartAsBefore(FeatureAction):
    """Start a stopped server with its previous command line, under the guard but without a deadline."""


@dataclass(frozen=True, slots=True)
class ConvertFiles(FeatureAction):
    """Replace the configuration files of a stopped server with the appliance's."""


@dataclass(frozen=True, slots=True)
class StartWithOldUpstream(FeatureAction):
    """Start a converted standby with the connection, name and slot that it had before."""


@dataclass(frozen=True, slots=True)
class StreamWithoutSlot(FeatureAction):
    """Stop using the appliance's slot, so that it can be dropped before the old manager returns."""


@dataclass(frozen=True, slots=True)
class RemoveOriginals(FeatureAction):
    """Remove the saved files, and what the old manager left in the data directory."""
