"""The `doctor` checks that need only the status snapshot. They give advice before `status` reports a problem."""

import math
from collections.abc import Iterator

from appliance.cluster.config import RENEW_LIMIT_S, Policy, stored_policy
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.sites.policy import LEAST_TTLS
from appliance.cluster.values import NodeRole
from appliance.ha.model.disk.free_space import least_stored_bytes
from appliance.ha.model.disk.stalls import KEPT_DAYS
from appliance.ha.model.disk.storage import places
from appliance.status.current import CurrentStatus
from appliance.status.features import FeatureCalls
from appliance.status.protections import protection_checks
from appliance.status.snapshot import HostCheck

_CLOCK_S = 0.5
_FREE_SHARE = 0.2
_CERTIFICATE_DAYS = 14
MARGIN = 1.5
"""A timeout is close if it is less than this multiple of a stall."""
OUTAGE_S = 30.0
"""A longer stall is an outage. Timeouts that outlast it would delay every real failover by a minute."""
_FENCE_SHARE = 0.6
"""of `ttl`: a primary without a renewal stops then (R4)"""


def checkup(status: CurrentStatus, features: FeatureCalls | None = None) -> Iterator[HostCheck]:
    features = features or FeatureCalls()
    found = [*_time(status), *_certificate(status), *_stop_timeout(status), *timeout_checks(status)]
    if status.member.role is not NodeRole.WITNESS:
        found += [*_disks(status), *_copy_space(status), *_watchdog(status), *features.collect("checks", status)]
    yield from (HostCheck(*check, advice=True) for check in found)
    yield from protection_checks(status)
    yield from (HostCheck(each.code, False, each.message, each.hint) for each in features.failures(status.me))


_Found = Iterator[tuple[str, bool, str, str]]


def _time(status: CurrentStatus) -> _Found:
    seen = status.report(status.me)
    if seen is not None and seen.clock is not None:
        ahead_s = seen.clock.wall_ahead_s
        remedy = "run chrony or systemd-timesyncd: schedules, certificates and merged logs depend on the wall clock"
        yield (
            "host.time",
            abs(ahead_s) <= _CLOCK_S,
            f"wall clock offset from the other members is {ahead_s:+.3f} s",
            remedy,
        )


def _certificate(status: CurrentStatus) -> _Found:
    expires_s = status.snapshot.raft.certificate_expires_s
    if expires_s is None:
        return
    days = (expires_s - status.snapshot.wall_time) / 86400
    remedy = "run `appliance certs show` to see why the certificate was not renewed"
    yield "host.certificate", days > _CERTIFICATE_DAYS, f"the TLS certificate has {days:.0f} days left", remedy


def _stop_timeout(status: CurrentStatus) -> _Found:
    if status.policy.stop_timeout_set:
        detail = f"a primary is killed after {status.policy.primary_stop_timeout_s:g} s of shutdown, despite progress"
        yield "config.stop_timeout", False, detail, "run `appliance config set primary_stop_timeout=null`"


def _disks(status: CurrentStatus) -> _Found:
    for name, place in places(status.snapshot.observation.storage):
        if place.free_bytes is not None and place.total_bytes:
            share = place.free_bytes / place.total_bytes
            detail = f"{name}: {place.free_bytes >> 20} MiB free ({100 * share:.0f}%)"
            yield (
                "host.disk",
                share >= _FREE_SHARE,
                detail,
                "free disk space: it is needed to retain WAL for offline members and for reinitialization",
            )


def _copy_space(status: CurrentStatus) -> _Found:
    observation = status.snapshot.observation
    free_bytes = observation.storage.data.free_bytes if observation.storage is not None else None
    if observation.copy_bytes is not None and free_bytes is not None:
        compresses = observation.storage is not None and observation.storage.data.compresses
        needed = f"{observation.copy_bytes >> 20} MiB{' before compression' * compresses}"
        detail = f"a reinitialization needs about {needed}; {free_bytes >> 20} MiB are free"
        remedy = "add disk space, or keep two other sound copies, so that this member can be rebuilt in place"
        may_fit = least_stored_bytes(observation.copy_bytes, compresses=compresses) <= free_bytes
        yield "host.copy_space", may_fit, detail, remedy


def _watchdog(status: CurrentStatus) -> _Found:
    seen = status.snapshot.observation.watchdog
    detail = "no watchdog is configured" if seen is None else f"watchdog {seen.device}: {seen.problem or 'usable'}"
    remedy = "run `modprobe softdog`, make the device writable for PostgreSQL's user, and set watchdog.mode in node.yml"
    yield "host.watchdog", seen is not None and not seen.problem, detail, remedy


def timeout_checks(status: CurrentStatus) -> _Found:
    """Judge the timeouts by the silences and fsync stalls of all members, because the timeouts are the same for all."""
    reports = {name: seen.report for name, seen in status.snapshot.reports.items() if name in status.state.members}
    reports[status.me] = status.snapshot.report
    found = []
    for name, report in reports.items():
        if report.stalls is not None:
            found += [(each, f"{name} saw the primary silent") for each in report.stalls.silences_s]
            found += [(each, f"an fsync on {name} stalled") for each in report.stalls.fsyncs_s]
    found = [(seconds, what) for seconds, what in found if seconds <= OUTAGE_S]
    if not found:
        return
    seconds, what = max(found)
    policy = status.policy
    detail = (
        f"{what} for {seconds:.1f} s in the last {KEPT_DAYS} days; failure_timeout is {policy.failure_timeout_s:g} s,"
        f" and a primary without a renewal stops after {_FENCE_SHARE * policy.ttl_s:g} s"
    )
    steps = []
    if settings := advised_settings(_configured(status), seconds):
        words = " ".join(f"{key}={value_s}s" for key, value_s in settings.items())
        steps.append(f"`appliance config set {words}`")
    if "ttl" in advised_settings(policy, seconds):
        steps.append("`appliance switchover`, because the current lease keeps its ttl")
    remedy = f"remove the cause, or run {' and then '.join(steps)}; real failovers then take longer"
    yield "config.timeouts", not steps, detail, remedy if steps else ""


def _configured(status: CurrentStatus) -> Policy:
    """Return the policy with the `ttl` of the next lease."""
    try:
        return stored_policy(status.state.config)
    except ConfigError:  # a newer release has written it
        return status.policy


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
