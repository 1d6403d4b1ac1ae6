"""What the node's shutdown asks of the control loop, which keeps running until the end."""

from dataclasses import dataclass

from appliance.ha.agent.decide import Rule


def no_rule(*_: object) -> None:
    return None


@dataclass
class ShutdownIntent:
    """shutdown.py writes these fields, and each iteration reads them. The flags are copied into every report."""

    ending: bool = False
    """the whole node is stopping, with its PostgreSQL"""
    prepares_end: bool = False
    """despite `ending`, it can remain a synchronous standby for now"""
    restarting: bool = False
    """only the node process is stopping"""
    rule: Rule = no_rule
    """comes before all rules of `decide`"""
