"""Answer the Raft leader's survey of this member."""

from appliance.features.adopt.rules.survey import AskSurvey, Survey
from appliance.features.adopt.runtime.survey import survey
from appliance.node.features.service import Service


class AdoptionService(Service):
    def answer(self, _peer: str, question: AskSurvey) -> Survey:
        return survey(question, self.node.config, self.node.local.binaries, self.node.local.desired.parameters)
