"""Let a client change the configuration that it has read with hidden values, without losing or learning them."""

from collections.abc import Mapping

from appliance.cluster.records import Config
from appliance.cluster.redaction import HIDDEN, hidden_message, hidden_values, restored
from appliance.frozen import replace
from appliance.ha.leader.operator_request import OperatorAnswer
from appliance.ha.model.requests import Configure


def with_real_values(wish: Configure, held: Config) -> Configure:
    """Fill in the placeholders from `held`, and require that version, so that no newer secret is overwritten."""
    patch = restored(wish.patch, held.document)
    if patch == wish.patch or wish.version not in {None, held.version}:
        return wish
    return replace(wish, patch=patch, version=held.version)


def without_real_values(answer: OperatorAnswer, document: Mapping[str, object]) -> OperatorAnswer:
    """Hide the secrets of `document` that a refusal quotes."""
    quoted = [form for value in hidden_values(document) for form in (repr(value), f'"{value}"')]

    def hidden(text: str) -> str:
        for form in quoted:
            text = text.replace(form, HIDDEN)
        return hidden_message(text)

    checks = tuple(replace(check, detail=hidden(check.detail)) for check in answer.checks)
    return replace(answer, message=hidden(answer.message), hint=hidden(answer.hint), checks=checks)
