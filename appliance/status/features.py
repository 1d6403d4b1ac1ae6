"""Call the features' parts of the status and the API. An exception becomes the finding `feature.failed`."""

import logging
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Literal

from appliance.cluster.defects import Defect
from appliance.features.declaration import Feature, Reference
from appliance.features.registry import FEATURES
from appliance.status.current import CurrentStatus
from appliance.status.snapshot import Finding

_HINT = "this status may be incomplete, but failover does not depend on it; report the node's traceback as a bug"


class FeatureCalls:
    """A failure lasts until the same part succeeds, so that `status` shows one in `/metrics`. For any thread."""

    def __init__(self) -> None:
        self._failed: dict[tuple[str, str, Reference], str] = {}

    def call(self, feature: Feature, part: str, reference: Reference, *arguments: Any, always: bool = False) -> Any:
        """Return the result, with an iterator as a tuple, or None after an exception.

        Unless `always`, the first argument is the `CurrentStatus`, and the result for an unused feature is None.
        """
        key, result = (feature.name, part, reference), None
        try:
            if reference and (always or feature.used(arguments[0])):
                result = feature.load(reference)(*arguments)
                result = tuple(result) if isinstance(result, Iterator) else result
        except Exception as error:
            problem = str(Defect(f"its {part}", error))
            if self._failed.get(key) != problem:
                logging.getLogger(__name__).exception("feature.failed: %s of the feature %s", part, feature.name)
            self._failed[key] = problem
            return None
        self._failed.pop(key, None)
        return result

    def collect(self, part: Literal["findings", "notices", "checks", "metrics"], *arguments: Any) -> list[Any]:
        always = part in {"checks", "metrics"}
        return [
            item
            for feature in FEATURES
            for reference in getattr(feature, part)
            for item in self.call(feature, part, reference, *arguments, always=always) or ()
        ]

    def primary_findings(self, status: CurrentStatus) -> tuple[Finding, ...] | None:
        results = [self.call(feature, "findings", feature.primary_findings, status) for feature in FEATURES]
        return next((found for found in results if found is not None), None)

    def views(self, status: CurrentStatus) -> dict[str, Any]:
        return {
            name: view
            for feature in FEATURES
            for name, reference in feature.views.items()
            if (view := self.call(feature, "view", reference, status)) is not None
        }

    def page(self, name: str, *arguments: Any) -> Any:
        feature = next(each for each in FEATURES if name in each.page)
        return self.call(feature, "status page", feature.page[name], *arguments, always=True)

    def failed_views(self) -> dict[str, str]:
        """Return the problem of each feature whose view is missing."""
        return {name: problem for (name, part, _), problem in self._failed.copy().items() if part == "view"}

    def failures(self, node: str) -> Iterator[Finding]:
        """Yield one finding for each feature. It names no member, or maintenance would hide it."""
        failed = self._failed.copy()
        for name in sorted({key[0] for key in failed}):
            problems = sorted({problem for key, problem in failed.items() if key[0] == name})
            message = f"{node}: the feature {name} fails: {'; '.join(problems)}"
            yield Finding("feature.failed", "degraded", "", message, _HINT)


def preload() -> None:
    """Import the features' parts ahead of the API's event loop, which must not wait for a disk."""
    for each in FEATURES:
        named = (each.primary_findings, *each.views.values(), *each.page.values())
        for reference in filter(None, (*named, *each.findings, *each.notices, *each.checks, *each.metrics)):
            with suppress(Exception):  # the call reports it
                each.load(reference)
