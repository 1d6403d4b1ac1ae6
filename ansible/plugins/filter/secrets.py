"""The filter `has_secrets`, for tasks that must not show a diff."""

from collections.abc import Callable

from ansible_collections.pg_appliance.cluster.plugins.module_utils.discreet import secrets


def has_secrets(settings: object) -> bool:
    """Return whether nested settings have a secret. A bare path, such as that of tls.key, is none."""
    return any(not value.startswith("/") or " " in value for value in secrets(settings))


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        return {"has_secrets": has_secrets}
