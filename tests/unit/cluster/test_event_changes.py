"""Events say what was before and after."""

from appliance.cluster.apply import apply
from appliance.cluster.commands import SetConfig
from tests.unit.ha.building import state


def test_a_change_of_the_configuration_tells_what_differs_and_no_secret():
    present = state()
    for parameters in ({"jit": False, "work_mem": "4MB"}, {"jit": False, "archive_command": "x --password=y"}):
        present = apply(present, SetConfig(present.config.version, {"postgresql": {"parameters": parameters}})).state
    assert present.events[-1].before == {"postgresql.parameters.work_mem": "4MB"}
    assert present.events[-1].after == {"postgresql.parameters.archive_command": "x --password=[HIDDEN]"}
