"""Advise a `failure_timeout` and a `ttl` from the silences and fsync stalls that the members have seen."""

import math
from collections.abc import Iterator

from appliance.cluster.config import RENEW_LIMIT_S, Policy, stored_policy
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.sites.policy import LEAST_TTLS
from appliance.ha.model.disk.stalls import KEPT_DAYS
from appliance.status.current import CurrentStatus

MARGIN = 1.5
"""A timeout is close if it is less than this multiple of a stall."""
OUTAGE_S = 30.0
"""A longer stall is an outage. Timeouts that outlast it would delay every real failover by a minute."""
_FENCE_SHARE = 0.6
"""of `ttl`: a primary without a renewal stops then (R4)"""


def timeout_checks(present: CurrentStatus) -> Iterator[tuple[str, bool, str, str]]:
    """Judge the timeouts by the reports of all members, because the timeouts are the same for all."""
    reports = {name: seen.report for name, seen in present.published.reports.items() if name in present.state.members}
    reports[present.me] = present.published.report
    found = []
    for name, report in reports.items():
        if report.stalls is not None:
            found += [(each, f"{name} saw the primary silent") for each in report.stalls.silences_s]
            found += [(each, f"an fsync on {name} stalled") for each in report.stalls.fsyncs_s]
    found = [(seconds, what) for seconds, what in found if seconds <= OUTAGE_S]
    if not found:
        return
    seconds, what = max(found)
    policy = present.policy
    detail = (
        f"{what} for {seconds:.1f} s in the last {KEPT_DAYS} days; failure_timeout is {policy.failure_timeout_s:g} s,"
        f" and a primary without a renewal stops after {_FENCE_SHARE * policy.ttl_s:g} s"
    )
    steps = []
    if settings := advised_settings(_configured(present), seconds):
        words = " ".join(f"{key}={value_s}s" for key, value_s in settings.items())
        steps.append(f"`appliance config set {words}`")
    if "ttl" in advised_settings(policy, seconds):
        steps.append("`appliance switchover`, because the current lease keeps its ttl")
    remedy = f"remove the cause, or run {' and then '.join(steps)}; real failovers then take longer"
    yield "config.timeouts", not steps, detail, remedy if steps else ""


def _configured(present: CurrentStatus) -> Policy:
    """Return the policy with the `ttl` of the next lease."""
    try:
        return stored_policy(present.state.config)
    except ConfigError:  # a newer release has written it
        return present.policy


def advised_settings(policy: Policy, stall_s: float) -> dict[str, int]:
    """Return the settings to raise, in seconds, so that a stall of this length is no longer close to a timeout."""
    settings = {}
    if MARGIN * stall_s > policy.failure_timeout_s:
        settings["failure_timeout"] = math.ceil(MARGIN * stall_s)
    # The lease is already one renewal interval old when a stall begins. Longer timeouts may lengthen that interval.
    if MARGIN * (stall_s + policy.renew_interval_s) > _FENCE_SHARE * policy.ttl_s:
        settings["ttl"] = math.ceil(MARGIN * (stall_s + RENEW_LIMIT_S) / _FENCE_SHARE)
        site = policy.site_failover
        if site is not None and site.after_s < LEAST_TTLS * settings["ttl"]:
            settings["site_failover.after"] = math.ceil(LEAST_TTLS * settings["ttl"])
    return settings
