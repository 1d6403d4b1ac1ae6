"""States of a Citus coordinator and of its workers."""

from appliance.cluster.citus.commands import ChangeRemoval, NoteGroup, NoteRebalance
from appliance.cluster.citus.groups import digest, trusted
from appliance.cluster.citus.values import Citus, Facts, Removal, RemovalStage
from appliance.cluster.commands import SetConfig, StartOperation, StartUnheld
from appliance.cluster.links.card import card_of
from appliance.cluster.links.commands import BeginLink, EndLink, InviteLink, NoteCard, UseInvitation
from appliance.cluster.links.values import Authorities, Link, LinkKind
from appliance.cluster.records import Config, OperationKind
from appliance.frozen import replace
from tests.unit.cluster.building import AT, NAMES, member, synchronous
from tests.unit.cluster.zones import after

FACTS = Facts(4, "", "pg2", 17, "13.2-1", ("app",))
SWITCHOVER = StartOperation("op1", OperationKind.SWITCHOVER, "anna", "", "pg2", 4, AT)


def document(number, **more):
    return {"citus": {"group": number, "database": "app", **more}}


def group(number, name="", **facts):
    """Return an unlinked group on 10.0.NUMBER.1 to 3."""
    name, hosts = name or f"group{number}", {each: f"10.0.{number}.{each[-1]}" for each in NAMES}
    return synchronous(
        name=name,
        members={each: member(each, raft=f"{host}:7400", postgres=f"{host}:5432") for each, host in hosts.items()},
        config=Config(1, document(number)),
        authorities=Authorities(name, (f"ca-{name}",), f"pem of {name}"),
        citus=Citus(replace(FACTS, **facts)),
    )


def invitation(present, peer, link=""):
    return InviteLink(Link(link or peer, LinkKind.CITUS, peer, None, "digest", 100.0), present.authorities)


def acceptance(peer, link=""):
    return UseInvitation(link or peer.name, "digest", card_of(peer, 1, ""), 50.0)


def coordinator():
    """Return group 0 with the workers 1 and 2, all of which trust each other. A link's ID is its worker's name."""
    present = group(0)
    for peer in (group(1), group(2)):
        present = after(present, invitation(present, peer.name), acceptance(peer))
    trust = digest(trusted(present))
    cards = (NoteCard(f"group{n}", card_of(group(n, trust=trust, joined=True), 2, "")) for n in (1, 2))
    return after(present, *cards, NoteGroup(replace(FACTS, trust=trust, registered=(0, 1, 2))))


def worker(of=None):
    card = card_of(of or coordinator(), 9, "group1")
    return after(group(1), BeginLink("group1", LinkKind.CITUS, card, group(1).authorities))


def removing(stage=RemovalStage.DRAINING):
    return after(coordinator(), ChangeRemoval(None, Removal("group1", stage)))


def phases():
    return [group(0), coordinator(), worker(), removing(), removing(RemovalStage.UNLINKING)]


def next_step(present, tape):
    peer = group(tape.pick(0, 1, 2, 3), tape.pick("", "", "group1"), citus=tape.pick("13.2-1", "13.2-1", "14.0-1"))
    removal = tape.pick(None, Removal(peer.name, tape.pick(*RemovalStage)))
    return tape.pick(
        invitation(present, peer.name),
        acceptance(peer),
        BeginLink(peer.name, LinkKind.CITUS, card_of(peer, 1, ""), present.authorities),
        NoteCard(peer.name, card_of(peer, tape.byte(), "")),
        EndLink(peer.name, tape.pick(False, True)),
        NoteGroup(replace(FACTS, epoch=tape.pick(3, 4))),
        ChangeRemoval(tape.pick(None, present.citus.removal), removal),
        NoteRebalance({"app": 1}, tape.pick(False, True)),
        StartUnheld(SWITCHOVER),
        SetConfig(present.config.version, tape.pick({}, document(0), document(1, databases=["more"]))),
    )
