"""The warning about an arbiter that is not in a third place."""

from dataclasses import replace

import pytest

from appliance.cluster.links.commands import NoteCard
from appliance.cluster.links.values import Addresses
from appliance.features.sites.status import site_findings
from appliance.status.current import CurrentStatus
from tests.unit.api.page.test_zones import snapshot
from tests.unit.cluster import sites
from tests.unit.cluster.zones import after

OWN_HOST = sites.automatic().members["pg2"].raft.rpartition(":")[0]


@pytest.mark.parametrize(("host", "places"), [("10.0.3.1", []), ("10.0.2.4", ["west"]), (OWN_HOST, ["east"])])
def test_an_arbiter_on_a_host_of_either_site_is_reported(host, places):
    moved = replace(sites.ARBITERS_CARD, index=1, members={"third": Addresses(f"{host}:7500")})
    present = CurrentStatus(snapshot(after(sites.automatic(), NoteCard(sites.ARBITER, moved))), 0.0)
    messages = [found.message for found in site_findings(present) if found.code == "site.arbiter_misplaced"]
    assert [message.partition("with site ")[2].partition(",")[0] for message in messages] == places
