"""What a node of the site east has heard."""

from dataclasses import replace

from appliance.cluster.config import policy_in_force
from appliance.cluster.sites.values import Cause, Term
from appliance.ha.model.linked.links import Arbitration, Linked, LinkSeen, Progress, SiteSeen
from tests.unit.cluster import sites
from tests.unit.cluster.building import LSN
from tests.unit.ha.building import heard, report, situation

STANDBYS = heard(report("pg1", primary=False, replayed_lsn=LSN), report("pg2"), report("pg3"))


def linked(present, *, silent_s=0.0, answered=True, **site):
    links = {
        name: LinkSeen(link.card, answered, silent_s * (name == sites.SITE)) for name, link in present.links.items()
    }
    return Linked(links, SiteSeen(**site), sites.EAST)


def now(present, reports=STANDBYS, **heard_of):
    return replace(situation(present, reports, policy_in_force(present)), linked=linked(present, **heard_of))


def lost(**changes):
    """Return what a standby site knows when every condition of a takeover holds."""
    arbiter = Arbitration(Term(2, "west", Cause.SWITCHOVER), "west", 30.0)
    known = {"silent_s": 31.0, "silence_s": 31.0, "armed_s": 99.0, "known": sites.END, "arbiter": arbiter}
    return known | changes


CONFIRMED = now(sites.stopped(), peer=Progress(confirms=sites.END))
