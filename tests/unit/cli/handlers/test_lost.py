"""`lost` lists the other site's directories too, and names what it could not ask."""

import json
from dataclasses import replace

import pytest

from appliance.cluster.values import Position
from appliance.ha.model.linked.kept import Kept, KeptDirectory
from appliance.ha.model.linked.links import Progress, SiteSeen
from tests.unit.api.building import published, seen
from tests.unit.api.sites import linked


def answering(kept, *, up=True):
    value = linked(up=up)
    return seen(value, linked=replace(value.observation.linked, site=SiteSeen(peer=Progress(kept=kept))))


def test_the_other_sites_directories_are_listed(appliance, node, config):
    node.value = answering(Kept((KeptDirectory("far1", "op1", "/data.lost", Position(2, 16), Position(2, 32)),)))
    lines = appliance("lost", "--config", config).out.splitlines()
    assert lines[1].split() == ["far1", "10.1.0.1", "/data.lost", "2", "0/10", "0/20"]
    assert json.loads(appliance("lost", "--config", config, "-o", "json").out)[0]["site"] == "far"
    node.value = answering(Kept())
    assert appliance("lost", "--config", config).out == "no directory is kept\n"


@pytest.mark.parametrize(
    ("value", "gap"),
    [
        (answering(Kept(), up=False), "site far could not be asked"),
        (answering(None), "site far has not reported its directories"),
        (answering(Kept(unreachable=("far2",))), "far2 of far could not be asked"),
        (answering(Kept(undecided=True)), "site far has not compared its WAL"),
        (published(reports={}), "pg2 of shop could not be asked"),
    ],
)
def test_no_answer_is_not_taken_for_no_directory(appliance, node, config, value, gap):
    node.value = value
    assert appliance("lost", "--config", config).out.startswith(f"no kept directory is known\nunknown: {gap}")
    assert gap in appliance("lost", "--config", config, "-o", "json").err
