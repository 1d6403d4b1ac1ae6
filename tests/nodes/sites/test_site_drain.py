"""The demotion in a site switchover drains the routers and the members' PgBouncers."""

from contextlib import ExitStack

import pytest

from tests.harness.operating import do
from tests.harness.outcomes import PIN, Outcomes
from tests.harness.router import Router, current_pgbouncer
from tests.harness.sites import small_sites
from tests.harness.upgrades import poolers, with_poolers

pytestmark = pytest.mark.timeout(400)


def test_a_site_switchover_cuts_no_transaction():
    with small_sites() as sites, ExitStack() as stack:
        east, west = sites["n1"], sites["n4"]
        with_poolers(sites.east)
        east.config["pgbouncer"] |= {"drain_timeout": "20s", "pause_timeout": "600s"}
        sites.start()
        do(east, "config", "set", "pooled_sessions=pin")
        (pooler,) = stack.enter_context(poolers(sites.east))
        sites.link()
        router = stack.enter_context(Router(sites.east, pgbouncer=current_pgbouncer()))
        with (
            Outcomes(router.dsn("sessions")) as sessions,
            Outcomes(router.dsn(), PIN) as pinned,
            Outcomes(router.dsn()) as pooled,
            # The old site becomes read-only. These clients are served again only if its PgBouncer is resumed.
            Outcomes(f"{pooler} target_session_attrs=any", writes=False) as members,
        ):
            do(west, "site", "switchover", "--to", "west")
        for clients in (sessions, pinned, pooled, members):
            clients.expect_safe_retries(west)
        assert pooled.closed == []
        assert [event["problem"] for event in east.logged("sessions.drained")] == [""]
        assert [event["problem"] for event in east.logged("pgbouncer.paused")] == [""]
