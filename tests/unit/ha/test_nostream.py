"""For the rules an archive is a source like a primary."""

from dataclasses import replace

from appliance.ha.actions import Follow
from appliance.ha.decide import cast_vote, decide
from appliance.ha.seen import ARCHIVE
from tests.unit.ha.building import POLICY, member, vacant, voter, with_members


def test_r6_a_pledge_takes_the_archive_away_and_nobody_votes_before_that():
    tags, policy = {"nostream": True}, replace(POLICY, restore_command="cp /archive/%f %p")
    present = with_members(vacant(), member("pg2", tags=tags, set_tags=tags, incarnation="inc-pg2"))
    detached = voter("pg2")
    restoring = replace(detached, instance=replace(detached.instance, upstream=f"{ARCHIVE}2"))

    assert decide(present, restoring, policy).actions == (Follow(""),)
    assert cast_vote(present, restoring) is None
    assert cast_vote(present, detached) is not None
