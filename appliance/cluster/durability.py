"""Settings that would let commits be acknowledged before a standby has flushed them (R7b)."""

from collections.abc import Iterator, Mapping

from appliance.cluster.config import WAITS_FOR_THE_DISK, Policy

SPLITS = "a loss in one Citus group can split distributed transactions"
_NAME = "synchronous_commit"


def waits_for_flush(synchronous_commit: str) -> bool:
    return synchronous_commit.strip().lower() in WAITS_FOR_THE_DISK


def weak_commit(policy: Policy, parameters: Mapping[str, str]) -> str | None:
    """Return a value of `synchronous_commit` in these parameters that contradicts the synchronous mode."""
    values = (value for name, value in parameters.items() if name.lower() == _NAME)
    return next((v for v in values if not waits_for_flush(v)), None) if policy.synchronous_mode != "off" else None


def enforced(policy: Policy, parameters: Mapping[str, str]) -> Mapping[str, str]:
    """Return the parameters without such a value. Stored configurations and `node.yml` may contain one."""
    if weak_commit(policy, parameters) is None:
        return parameters
    return {name: value for name, value in parameters.items() if name.lower() != _NAME}


def problems(policy: Policy) -> Iterator[str]:
    """Check what `read_policy` cannot, because it must accept every document that an earlier release stored."""
    if policy.citus is not None and policy.zone_failover is not None:
        instead = "accept each loss with `appliance failover --allow-data-loss --to MEMBER`"
        yield f"zone_failover: {SPLITS}; remove it, and {instead}"
    for role, parameters in (("primary", policy.parameters_primary), ("standby", policy.parameters_standby)):
        if (value := weak_commit(policy, parameters)) is not None:
            yield (
                f"postgresql.parameters_{role}.{_NAME}: with {value!r} commits do not wait for a standby's disk;"
                " use on or remote_apply, and set it only for the sessions or roles that may lose commits"
            )
