"""What the manual promises about outages. Each function tries one promise on a cluster in any state."""

from appliance.ha.model import requests
from appliance.status import fault_tolerance
from tests.simulation.raft.checks import Violation

RESUME_S = 10.0
RESUME_ASYNCHRONOUS_S = 14.0
SYNCS = 12
UNNOTICED_SYNC_S = 2.0
"""These four are stated in docs/reference/times.md."""
RETRANSMISSIONS_S = 20.0
"""Packet loss allows no strict limit. This much more is accepted while a member that is left loses packets."""
CLIENT_PAUSE_S = 0.5
"""The simulated clients write at random times, which lengthens the stop that they measure."""
CALM_S = 20.0
STEP_S = 0.25


def claimed(world):
    """Return the highest N of "can lose N nodes" that any node shows."""
    hosts = (host for host in world.hosts.values() if host.node is not None)
    return max(fault_tolerance.can_lose(host.node.loop.snapshots.present(host.clock())) for host in hosts)


def survives_loss(world, victims):
    """Lose as many of the victims as status allows, and expect writes in time. Return that number."""
    lost = victims[: claimed(world)]
    world.count(f"can lose {len(lost)}")
    if not lost:
        return 0
    world.tell("fault", f"status allows the loss of {lost}")
    world.checks.disturbed()
    for name in lost:
        world.active.power_off(world.hosts[name], restart=False)
        world.network.loss.pop(name, None)
    # Confirmations that were already on their way prove nothing.
    after_s = world.now_s + 1.0
    _in_time(world, lambda: world.checks.acknowledged_s > after_s, f"status said that {lost} can be lost")
    return len(lost)


def fails_over(world, target):
    """Expect a manual failover to a ready synchronous standby to move the writes in time.

    Another standby may win only if it has more WAL, which can hold acknowledged commits.
    """
    old = world.checks.writer.host
    world.checks.disturbed()
    answer = world.operator.ask(requests.Failover(target))
    if answer.outcome != "accepted":
        raise Violation(f"the failover is {answer.outcome}: {answer.message}")
    _in_time(world, lambda: world.checks.writer.host is not old, f"the failover to {target} was accepted")
    winner = world.checks.writer.host.name
    votes = world.active.state.history[-1].votes
    if winner != target and target in votes and votes[winner] <= votes[target]:
        raise Violation(f"{winner} is promoted instead of {target}, which has as much WAL")


def _in_time(world, writes, promise):
    limit_s = RESUME_S if world.active.state.synchronous else RESUME_ASYNCHRONOUS_S
    limit_s += RETRANSMISSIONS_S if world.network.loss else 0.0
    disks = (disk for host in world.hosts.values() if not host.off for disk in host.disks)
    limit_s += SYNCS * max((disk.sync_s for disk in disks if disk.sync_s <= UNNOTICED_SYNC_S), default=0.0)
    if not _wait_for(world, writes, limit_s):
        raise Violation(f"{promise}, but writes have not resumed after {limit_s:g} s")
    world.checks.verify(world.checks.writer)


def _wait_for(world, holds, limit_s):
    end_s = world.now_s + limit_s
    while not holds() and world.now_s < end_s:
        world.wait(STEP_S)
    return holds()


def comes_to_rest(world, limit_s, calm_s=CALM_S):
    """Stop the clients, and expect a period without any action or log entry to begin within the limit."""
    checks = world.checks
    checks.idle = True
    end_s = world.now_s + limit_s
    while world.now_s <= end_s:
        checks.actions.clear()
        before = world.active.state
        world.wait(calm_s)
        if not checks.actions and world.active.state == before:
            return
    raise Violation(f"the idle cluster keeps acting: {dict(checks.actions) or 'its log grows'} in {calm_s:g} s")


def keeps_max_stop(world, request, *, excusable):
    """Expect a planned stop to keep its limit, or to stop nothing. Return "kept", "refused" or "reported".

    If no safe way keeps the limit (`excusable`), the operation must say that it was exceeded.
    """
    checks = world.checks
    primary = checks.writer
    name = world.operator.next_id
    checks.disturbed()
    checks.longest_outage_s = 0.0
    if world.operator.ask(request).outcome != "accepted":
        return "refused"

    def operation():
        return next(each for each in world.active.state.operations if each.id == name)

    def exceeded():
        return max(checks.longest_outage_s, world.now_s - checks.acknowledged_s) > request.max_stop_s + CLIENT_PAUSE_S

    def ended():
        return not world.active.state.under_way and checks.acknowledged_s > world.now_s - STEP_S

    def reported():
        return "longer than --max-stop" in operation().message

    if not _wait_for(world, lambda: exceeded() or ended(), 600.0):
        raise Violation(f"the operation does not end: {operation()}")
    if not exceeded():
        return "refused" if primary.alive else "kept"
    problem = f"writes stop for longer than --max-stop {request.max_stop_s:g}s"
    if not excusable:
        raise Violation(problem)
    _wait_for(world, lambda: reported() or ended(), 120.0)
    if not reported():
        raise Violation(f"{problem}, and the operation does not say so: {operation().message}")
    return "reported"


def keeps_primary(world, seconds):
    """Expect the primary, which is healthy and reaches a majority without loss, to keep running."""
    primary = world.checks.writer
    if _wait_for(world, lambda: not primary.writable, seconds):
        raise Violation(f"the healthy primary {primary.host.name} was stopped")
