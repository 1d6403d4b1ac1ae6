"""States and commands of the site east, which is linked to west and to an arbiter."""

from appliance.cluster.commands import Release, SetConfig
from appliance.cluster.links.commands import BeginLink, EndLink, InviteLink, NoteCard, SetAuthorities, UseInvitation
from appliance.cluster.links.values import Addresses, Authorities, Card, Link, LinkKind
from appliance.cluster.sites.commands import (
    BeginHandover,
    BeginSlotHandover,
    CancelHandover,
    EndWait,
    FollowSlots,
    ForceTerm,
    HandOverSite,
    NoteSettings,
    TakeTerm,
)
from appliance.cluster.sites.values import Cause, SettingsCopy, SiteCard, SiteFailover, Term
from appliance.cluster.slots.values import KeptSlot, SlotSpec
from appliance.cluster.standby.commands import ElectAfterDrain
from appliance.cluster.values import Position
from appliance.frozen import replace
from tests.unit.cluster import standbys
from tests.unit.cluster.building import LSN
from tests.unit.cluster.zones import after

EAST, WEST, THIRD = (Authorities(name, (f"ca-{name}",), f"PEM of {name}") for name in ("east", "west", "third"))
SITE, ARBITER = "0" * 16, "1" * 16
END = Position(2, LSN)
TERMS = SiteFailover(30.0, 16 << 20, "ca-third")
FIRST = Term(1, "east", Cause.LINK)
ARBITERS_CARD = Card(THIRD, {"third": Addresses("10.0.3.1:7400")})
INVITATION = InviteLink(Link(SITE, LinkKind.SITE, "", None, "digest", 100.0), EAST)


def card(index=1, term=FIRST, **site):
    members = {"pg4": Addresses("10.0.2.4:7400", "10.0.2.4:5432")}
    stopped = term.owner == "east"
    return Card(
        WEST, members, 0, index, standby=stopped, site=SiteCard(term, **{"stopped": stopped, "ttl_s": 6.0, **site})
    )


def invited():
    return after(standbys.writable(), INVITATION)


def linked():
    return after(invited(), UseInvitation(SITE, "digest", replace(card(), site=None), 50.0), NoteCard(SITE, card(2)))


def automatic(present=None, **site):
    """Both sites have agreed on TERMS, each in its round 1."""
    present = after(present or linked(), BeginLink(ARBITER, LinkKind.ARBITER, ARBITERS_CARD, EAST))
    agreeing = {"wanted": TERMS, "agreed": TERMS, "round": 1, "bound": TERMS, "bound_round": 1, **site}
    configure = SetConfig(present.config.version, {**present.config.document, "site_failover": {"after": "30s"}})
    return after(present, configure, NoteCard(SITE, card(5, present.site.term, **agreeing)))


def handing_over():
    return after(linked(), BeginHandover("op1", 1))


def stopped():
    return after(handing_over(), Release(4, "pg1", "demotion", END))


def following():
    return after(stopped(), HandOverSite("op1", END))


def yielding():
    return after(linked(), TakeTerm(Term(2, "west", Cause.STATEMENT)))


def waiting():
    return after(following(), ForceTerm(2, stopped=False))


def receiving():
    return after(following(), TakeTerm(Term(3, "east", Cause.SWITCHOVER, END, 4)))


def electing():
    return after(receiving(), ElectAfterDrain(5))


def phases():
    steps = (invited, linked, automatic, handing_over, stopped, following, yielding, waiting, receiving, electing)
    return [standbys.writable(), *(step() for step in (*steps, stopped, stopped))]


def next_step(present, tape):
    number = present.site.term.number if present.site else 1
    if present.format >= NoteSettings.since_format and tape.pick(True, False, False):
        document = tape.pick({}, {"roles": ["app"]}, {"databases": {"shop": {"absent": True}}}, {"roles": 1})
        version, slots = (
            (number, 0, tape.byte()),
            tape.pick((), (KeptSlot("feed", "a1", SlotSpec("app", "pgoutput"), 5),)),
        )
        return tape.pick(
            NoteSettings(SettingsCopy(version, document)), FollowSlots(version, slots), BeginSlotHandover("op1", number)
        )
    term = Term(number + tape.pick(0, 1, 1, 2), tape.pick("east", "west"), tape.pick(*Cause), tape.pick(None, END))
    link, agreed = tape.pick(SITE, SITE, ARBITER), tape.pick(None, TERMS)
    own = tape.pick(
        replace(INVITATION, link=replace(INVITATION.link, id=link, peer=tape.pick("", "west"))),
        UseInvitation(link, tape.pick("digest", "digest", "wrong"), card(), tape.pick(50.0, 50.0, 150.0)),
        BeginLink(link, *((LinkKind.SITE, card()) if link == SITE else (LinkKind.ARBITER, ARBITERS_CARD)), EAST),
        NoteCard(link, card(tape.byte(), term, wanted=agreed, agreed=agreed, round=tape.pick(1, 2))),
        SetAuthorities(replace(EAST, pem=tape.pick(EAST.pem, "renewed"))),
        EndLink(link, tape.pick(False, True)),
        BeginHandover("op1", number),
        CancelHandover("op1"),
        HandOverSite("op1", END),
        TakeTerm(term),
        ForceTerm(number - tape.pick(0, 0, 1), tape.pick(False, True)),
        EndWait(number),
    )
    return own if tape.pick(True, False) else standbys.next_step(present, tape)
