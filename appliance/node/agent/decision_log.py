"""Log a decision when it changes, not in every iteration."""

from appliance.ha.agent.decide import IDLE_RULE_NAMES
from appliance.ha.model.actions import Decision
from appliance.node.runtime.defect_log import DefectLog
from appliance.node.runtime.event_log import EventLog


class DecisionLog:
    def __init__(self, events: EventLog, defects: DefectLog) -> None:
        self._events = events
        self._defects = defects
        self.last = ("", "")
        """the last decision's rule, and its reason if it had actions"""

    def record(self, decision: Decision) -> None:
        for defect in decision.defects:
            self._defects.record(defect)
        last_rule, _ = self.last
        if decision.rule in IDLE_RULE_NAMES and last_rule in IDLE_RULE_NAMES:
            return
        # The reason of a rule that only waits often contains a duration, which is no news.
        current = (decision.rule, decision.because if decision.actions else "")
        if current != self.last and (decision.rule != last_rule or decision.actions):
            self._events.emit("decision.changed", rule=decision.rule, because=decision.because)
        self.last = current
