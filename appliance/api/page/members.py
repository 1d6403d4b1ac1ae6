"""Describe each member for display, in the order of the replication tree, and the source of a standby cluster."""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime

from appliance.frozen import frozen, replace
from appliance.ha.model.reports import Report
from appliance.status.cluster import ClusterView, MemberView
from appliance.status.current import CurrentStatus
from appliance.words import lag_times, size, span


@frozen
class MemberShown:
    name: str
    url: str
    zone: str
    """empty without the tag"""
    role: str
    state: str
    well: bool
    """the member is working as its role requires"""
    source: str
    """its actual or intended upstream; empty if it has none"""
    depth: int
    synchronous: bool
    flowing: bool
    """it is receiving WAL"""
    lag: str
    raft: str
    log: str = "?"
    config: str = "?"
    certificate: str = "?"
    watchdog: str = "?"
    disk: str = "?"


@frozen
class StandbyShown:
    leader: str
    source: str
    """how and from where the standby leader receives WAL"""
    well: bool
    """it is receiving WAL"""
    lag: str
    """behind the source; `?` if unknown"""


def standby_shown(cluster: ClusterView) -> StandbyShown | None:
    """Return None without a standby leader, which includes the start of a demotion and the end of a promotion."""
    view = cluster.standby
    if view is None or view.leader is None:
        return None
    configured = ", ".join(view.sources) or "the archive"
    if view.receiving == "unknown":
        return StandbyShown(view.leader, f"{view.leader} has not reported whether it follows {configured}", False, "?")
    if view.receiving == "nothing":
        return StandbyShown(view.leader, f"{view.leader} is not receiving WAL from {configured}", False, "broken")
    role = {True: " (primary)", False: " (standby)", None: ""}[view.source_writable]
    streams = f"streams from {view.source or 'the source'}{role}"
    how = streams if view.receiving == "stream" else "restores WAL from the archive"
    lag = "" if view.lag_bytes is None else size(view.lag_bytes)
    return StandbyShown(view.leader, f"{view.leader} {how}{lag and f', {lag} behind'}", True, lag or "?")


def members_shown(
    status: CurrentStatus, members: Sequence[MemberView], standby: StandbyShown | None
) -> tuple[MemberShown, ...]:
    """Return the members in tree order, siblings by zone. During an election, the last primary remains the root."""
    appointment, by_name = status.state.appointment, {member.name: member for member in members}
    root = appointment.node if appointment is not None and appointment.node in by_name else ""
    sources = {m.name: "" if m.name == root or m.role == "witness" else _source(m, by_name, root) for m in members}
    heard = {name: seen.report for name, seen in status.heard().items()}

    def below(source: str, depth: int) -> Iterator[MemberShown]:
        for name in sorted((n for n in sources if sources[n] == source), key=lambda n: (n != root, _zone(by_name[n]))):
            shown = _shown(status, by_name[name], heard, source, depth)
            if standby is not None and name == standby.leader:
                well = standby.well or by_name[name].maintenance is not None
                shown = replace(shown, well=well, flowing=standby.well, lag=standby.lag)
            yield shown
            yield from below(name, depth + 1)

    return tuple(below("", 0))


def _zone(member: MemberView) -> str:
    return str(member.tags.get("zone", ""))


def _source(member: MemberView, members: Mapping[str, MemberView], root: str) -> str:
    """Return the member's upstream, or the root if outdated reports or wrong tags do not lead to the root."""
    path = [member.name]
    while path[-1] != root:
        last = members[path[-1]]
        above = last.upstream or str(last.tags.get("replicatefrom") or root)
        if above in path or above not in members or members[above].role == "witness":
            return root
        path.append(above)
    return path[1]


def _shown(
    status: CurrentStatus, member: MemberView, heard: Mapping[str, Report], source: str, depth: int
) -> MemberShown:
    report, leader = heard.get(member.name), status.snapshot.raft.leader or ""
    flowing = report is not None and (report.restoring or (report.streaming and source in heard))
    state = _state(status, member, report)
    deposed = status.state.leader is None and status.state.initialised and not source and member.role != "witness"
    former = "last primary" if status.state.standby is None or status.state.last_primary else "last standby leader"
    shown = MemberShown(
        name=member.name,
        url=member.api_url,
        zone=_zone(member),
        role=former if deposed else member.role.replace("_", " "),
        state="maintenance" if member.maintenance else state,
        well=member.maintenance is not None or (flowing if source else state == "running"),
        source=source,
        depth=depth,
        synchronous=status.synchronous_role(member.name) is not None,
        flowing=flowing,
        lag=""
        if not source
        else size(member.lag_bytes) + lag_times(member.lag_s, member.replay_lag_s)
        if flowing
        else "unknown"
        if report and report.streaming
        else "broken",
        raft="leader" if member.name == leader else member.raft.role or "none",
    )
    if report is None:
        return shown
    return replace(
        shown,
        log=f"{max(0, heard[leader].vitals.index - report.vitals.index)} behind" if leader in heard else "?",
        config=f"v{report.vitals.config_version}{' not loaded' * (member.config_loaded is False)}"
        f"{', restart pending for ' * bool(report.pending)}{', '.join(sorted(report.pending))}",
        certificate=_certificate(report, status.snapshot.wall_time),
        watchdog=_watchdog(report),
        disk=_disk(report),
    )


def _state(status: CurrentStatus, member: MemberView, report: Report | None) -> str:
    if report is None:
        return "unreachable"
    if member.role == "witness":
        return "running"
    if status.state.election is not None:
        return "no vote yet" if report.vote is None else "has voted"
    return member.state


def _certificate(report: Report, now_unix_s: float) -> str:
    certificate = report.certificate
    if certificate is None:
        return "no TLS"
    if not certificate.usable or not certificate.expires_at:
        return "not usable"
    return f"{span(max(0.0, datetime.fromisoformat(certificate.expires_at).timestamp() - now_unix_s))} left"


def _watchdog(report: Report) -> str:
    watchdog = report.watchdog
    if watchdog is None:
        return "none"
    return "not usable" if watchdog.problem else "ready" if watchdog.armed_s is None else "armed"


def _disk(report: Report) -> str:
    if report.storage is None:
        return "-"
    places = {"": report.storage.data, "WAL ": report.storage.wal}
    return ", ".join(f"{name}{size(p.free_bytes)} of {size(p.total_bytes)}" for name, p in places.items() if p)
