"""Roles, databases, logical slots and backup retention follow the owner of the term (R25)."""

from dataclasses import replace
from random import Random

import pytest

from appliance.cluster.apply import apply
from appliance.cluster.commands import SetConfig
from appliance.cluster.config import read_policy
from appliance.cluster.links.commands import BeginLink
from appliance.cluster.links.values import LinkKind
from appliance.cluster.records import Config
from appliance.cluster.sites import settings
from appliance.cluster.sites.commands import ForceTerm, HandOverSite, NoteSettings, TakeTerm
from appliance.cluster.sites.values import Cause, SettingsCopy, Term
from appliance.cluster.slots.lost import is_lost
from appliance.cluster.standby.commands import ElectAfterDrain
from appliance.features.link.messages import decode, encode
from appliance.features.sites import facts
from appliance.features.sites.rules.admission import ForceRequest
from appliance.ha.leader.plan import plan
from appliance.ha.model.linked.link_messages import Answer, Watch
from appliance.ha.model.linked.links import Progress
from tests.unit.cluster import sites, standbys
from tests.unit.cluster.zones import after
from tests.unit.features.sites.building import now
from tests.unit.features.sites.test_facts import checks

CDC = {"type": "logical", "database": "shop", "plugin": "pgoutput"}
PROMOTE = ForceTerm(2, stopped=True)


def standby_site(document):
    return replace(sites.following(), config=Config(1, document))


def owner(document, version=1):
    site = replace(sites.linked().site, term=Term(2, "east", Cause.SWITCHOVER))
    return replace(sites.linked(), site=site, config=Config(version, document))


def note(document, version=1):
    return NoteSettings(settings.copy_of(owner(document, version)))


@pytest.mark.parametrize(
    "promotion",
    [PROMOTE, ForceTerm(2, stopped=False), *(TakeTerm(Term(3, "east", c)) for c in (Cause.SWITCHOVER, Cause.FAILOVER))],
)
def test_every_promotion_applies_the_copy_and_keeps_the_local_settings(promotion):
    own = {"ttl": "7s", "roles": ["old"], "slots": {"tape": None}, "backup": {"keep": "2d", "drill": "off"}}
    theirs = {"ttl": "9s", "databases": ["shop"], "slots": {"cdc": CDC, "far": None}, "backup": {"keep": "30d"}}
    noted = after(standby_site(own), note(theirs))
    assert (noted.config.document, noted.site.differing) == (own, ("backup.keep", "roles.old"))
    promoted = after(noted, promotion)
    assert promoted.config.document == {
        "ttl": "7s",
        "databases": ["shop"],
        "slots": {"tape": None, "cdc": CDC},
        "backup": {"keep": "30d", "drill": "off"},
    }
    assert (promoted.configs[-1].document, promoted.site.copy, settings.conflict(promoted)) == (own, None, "")


def test_no_drop_crosses_the_link_or_survives_against_the_owners_settings():
    drop = {"absent": True}
    theirs = {"databases": {"gone": drop, "app": {"schemas": {"old": drop, "new": {}}}}}
    noted = after(standby_site({"databases": {"shop": drop}}), note(theirs))
    assert settings.conflict(noted).startswith("databases.shop: set differently in east")
    assert after(noted, PROMOTE).config.document == {"databases": {"app": {"schemas": {"new": {}}}}}


def test_other_spellings_and_a_site_without_backups_change_nothing():
    noted = after(standby_site({"roles": ["app"], "backup": {"keep": "90d"}}), note({"roles": {"app": {}}}))
    assert (settings.conflict(noted), after(noted, PROMOTE).config) == ("", noted.config)


def test_only_a_local_edit_is_a_conflict_and_only_until_the_owner_has_it_too():
    first, second, third = ({"roles": {"app": {"connection_limit": limit}}} for limit in (1, 2, 3))
    followed = after(standby_site(first), note(first), note(second, 2))
    edited = after(followed, SetConfig(1, third), note(second, 3))
    states = (followed, edited, after(edited, note(third, 4)), after(edited, SetConfig(2, {})))
    assert [each.site.differing for each in states] == [(), ("roles.app",), (), ()]


def test_an_older_copy_is_refused_until_the_link_is_replaced():
    noted = after(standby_site({}), note({}, 5))
    assert apply(noted, note({}, 4)).refused.startswith("link.old")
    assert apply(after(noted, PROMOTE), note({}, 6)).refused.startswith("site.moved")
    relinked = after(noted, BeginLink("2" * 16, LinkKind.SITE, sites.card(9, noted.site.term), sites.EAST))
    assert facts.copied(after(relinked, note({}, 1))) == (2, 0, 1)


def test_no_copy_stops_a_promotion_or_changes_another_setting():
    keys = ("roles", "databases", "slots", "backup", "keep", "schemas", "absent", "ttl", "app")

    def value(random, depth):
        if not depth or random.random() < 0.3:
            return random.choice((None, True, 1, "9s", "3d", [], ["app"], {}, CDC))
        return {random.choice(keys): value(random, depth - 1) for _ in range(random.randrange(3))}

    outcomes, start = set(), standby_site({"ttl": "7s"})
    for random in map(Random, range(500)):
        noted = after(start, NoteSettings(SettingsCopy((2, 0, 1), {random.choice(keys): value(random, 4)})))
        assert read_policy(after(noted, PROMOTE).config.document).ttl_s == 7
        outcomes.add("keeps its own" in settings.conflict(noted))
    assert outcomes == {True, False}


def test_the_settings_are_sent_once_and_only_between_sites_of_format_3():
    def answered(asker, sender):
        watch = decode(encode(facts.in_watch(asker, Watch(sites.card()))))
        return decode(encode(facts.in_answer(sender, watch, Answer(sites.card(), progress=Progress())))).progress

    asker, sender = standby_site({}), owner({"roles": ["app"]})
    (command,) = plan(now(asker, peer=answered(asker, sender))).commands
    assert command == note({"roles": ["app"]})
    assert answered(after(asker, command), sender).settings is None


def test_a_switchover_waits_until_the_last_change_is_copied():
    for copied, kinds in (((), []), (settings.version_of(sites.stopped()), [HandOverSite])):
        known = now(sites.stopped(), peer=Progress(confirms=sites.END, copied=copied), shares_settings=True)
        assert [type(command) for command in plan(known).commands] == kinds


def test_a_slot_that_only_the_owner_has_declared_is_announced_and_recorded_as_lost():
    noted = after(standby_site({}), note({"slots": {"cdc": CDC}}))
    (notice,) = (check for check in checks(ForceRequest(promote=True), noted) if check.code == "slot.lost")
    assert notice.detail.endswith(": cdc")
    electing = after(noted, PROMOTE, ElectAfterDrain(5))
    assert is_lost(after(electing, standbys.elect(electing)).logical_slots.kept["cdc"])
