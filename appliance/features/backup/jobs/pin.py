"""Keep a backup past its retention, or release it. A pin is an annotation, so it outlives the cluster."""

from appliance.features.backup import windows
from appliance.features.backup.jobs.expire import after_unpinning
from appliance.features.backup.jobs.listing import list_repository
from appliance.features.backup.jobs.specs import Pin, Result, Site
from appliance.features.backup.repository import PIN_NOTE, Repository
from appliance.features.backup.soundness import damage_in_words
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError


def pin(site: Site, binaries: Binaries, spec: Pin) -> Result:
    expiry, label = spec.expiry, spec.expiry.label
    repository, listed = Repository(site, expiry.listing.stanza), list_repository(site, binaries, expiry.listing)
    if label not in listed.stanza.details:
        problem = f"backup {label!r} does not exist; see `appliance backup list`"
        if expiry.dry_run:
            return Result(problem, "backup.pin")
        raise PostgresError(problem)
    if spec.pinned:
        damage = "".join(f"; but {damage_in_words(each)}" for each in listed.catalog.damage if each.name == label)
        if not damage and all(backup.label != label for backup in listed.catalog.restorable):
            damage = "; but it is in no recovery window, because it lacks WAL or its timeline was abandoned"
        effect = f"the pin keeps backup {label}, those that it builds on, and all later WAL{damage}"
    elif label not in listed.stanza.pinned:
        effect = f"nothing to remove, because backup {label} has no pin; see `appliance backup list`"
    else:
        effect = f"without the pin of backup {label}, {after_unpinning(repository, expiry, listed)}"
    if expiry.dry_run:
        return Result(effect)
    if (label in listed.stanza.pinned) is not spec.pinned:
        repository.annotate(label, PIN_NOTE, "yes" if spec.pinned else "")
    if (stanza := repository.describe()) is None or (label in stanza.pinned) is not spec.pinned:
        raise PostgresError(f"the repository does not show the change to backup {label}; try again")
    return Result(effect, catalog=windows.shortened(listed.catalog))
