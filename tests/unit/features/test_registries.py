"""Whatever a feature defines is registered, and no feature can delay a safety rule."""

import importlib
import pkgutil
from dataclasses import fields, is_dataclass

from appliance import features
from appliance.cluster.records import OperationKind
from appliance.features.registry import FEATURES, MESSAGES
from appliance.ha.admission.spec import OperationSpec
from appliance.ha.agent import fencing, promotion, startup
from appliance.ha.agent.decide import RULES
from appliance.ha.leader.operations import KINDS, spec_of
from appliance.ha.model import requests
from appliance.ha.model.actions import FeatureAction
from appliance.node.agent.action_handlers import handler_of
from appliance.node.runtime import rpc

MODULES = [importlib.import_module(m.name) for m in pkgutil.walk_packages(features.__path__, "appliance.features.")]
DEFINED = [value for module in MODULES for value in vars(module).values()]


def test_every_request_has_exactly_one_spec():
    classes = (value for value in vars(requests).values() if is_dataclass(value))
    core = {each for each in classes if "kind" in {field.name for field in fields(each)}}
    own = {value.request_type for value in DEFINED if isinstance(value, OperationSpec)}
    assert {spec_of(kind).request_type for kind in KINDS} == {
        c for c in core if c.__module__ == requests.__name__
    } | own
    assert sorted({spec_of(kind).kind for kind in KINDS}) == sorted(KINDS)
    assert all(spec_of(kind).kind == kind for kind in KINDS)


def test_every_operation_advances():
    """The integrity service advances its own operations, which are not in `under_way`."""
    without = [kind for kind in OperationKind if not kind.moves_primary and spec_of(kind).advance is None]
    assert without == [OperationKind.VERIFY, OperationKind.REPAIR]


def test_every_feature_action_has_a_handler():
    defined = (vars(importlib.import_module(kind.__module__))[kind.__name__] for kind in FeatureAction.__subclasses__())
    handlers = [handler_of(kind) for kind in defined]
    assert len(handlers) > 20
    assert all(map(callable, handlers))


def test_every_message_has_its_own_name():
    assert len(MESSAGES.keys() - rpc.KINDS.keys()) == sum(len(each.questions + each.answers) for each in FEATURES)
    assert all(is_dataclass(feature.load(reference)) for feature, reference in MESSAGES.values())


def test_every_router_is_served():
    routers = [module.router for module in MODULES if module.__name__.endswith(".routes")]
    assert routers
    assert set(map(id, routers)) == {id(feature.load(feature.routes)) for feature in FEATURES if feature.routes}


def test_feature_rules_come_after_fencing_and_promotion():
    first = min(
        at
        for at, rule in enumerate(RULES)
        if ("ha.slots" in rule.__module__ or rule.__name__ in {"reload", "discard_lost"})
        and rule.__name__ != "place_slots"  # it writes files that PostgreSQL reads when it starts
    )
    core = {fencing.__name__, promotion.__name__, startup.__name__}
    assert [rule.__name__ for rule in RULES[first:] if rule.__module__ in core] == []
