"""Try the fault of each protection on a cluster that keeps every default. None may do harm."""

import os
import signal
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import httpx2
import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from tests.harness.cluster import HEAL_LIMIT_S, Cluster
from tests.harness.findings import await_finding, frozen
from tests.harness.operating import do, shown
from tests.harness.router import Router
from tests.suite.debian import stable_pgbouncer

TENANTS = "CREATE TABLE owned AS SELECT tenant::text FROM generate_series(1, 3) tenant"
_OWN_ROWS = "SELECT tenant FROM owned WHERE tenant = current_setting('app.tenant', true)"
_WAITING = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE 'CREATE TABLE waited%'"
_PRIVATE = ("api/v1/cluster", "api/v1/config", "api/v1/events", "api/v1/tokens", "api/v1/declared", "config", "history")


def keep_defaults(cluster: Cluster) -> Cluster:
    """Undo the choices that the harness makes for other tests."""
    for node in cluster:
        node.config["http"] = {"listen": node.config["http"]["listen"]}
        node.config["bootstrap"]["config"].pop("synchronous_mode_strict", None)
    return cluster


def expect_protected(cluster: Cluster, *, is_strict: bool = True) -> None:
    """`is_strict`: there are two standbys, or the operator has chosen that. Later trials use the first's roles."""
    if is_strict:
        expect_no_commit_on_one_disk(cluster)
    expect_applications_apart(cluster)
    expect_strangers_learn_nothing(cluster)
    expect_tenants_apart(cluster)


def expect_no_commit_on_one_disk(cluster: Cluster) -> None:
    """Let every standby hang, and cancel a commit."""
    primary = cluster.wait_whole()
    standbys = [pid for node in cluster.standbys() for pid in node.postgres_processes()]
    with ThreadPoolExecutor(1) as pool:
        with frozen(*standbys):
            commit = pool.submit(primary.order, "CREATE TABLE waited ()")
            ((backend,),) = cluster.wait_until(lambda: primary.order(_WAITING), 20, "the commit waits")
            os.kill(backend, signal.SIGINT)
            await_finding(cluster, primary, "sync.blocked")
            cluster.wait_until(lambda: _has_given_up_its_standbys(primary), 40, "no standby counts as streaming")
            assert primary.order(_WAITING) == [(backend,)]
        commit.result(HEAL_LIMIT_S)
    cluster.wait_whole().order("DROP TABLE waited")


def _has_given_up_its_standbys(primary) -> bool:
    return all(member["state"] != "streaming" for member in primary.view()["members"])


def expect_applications_apart(cluster: Cluster) -> None:
    primary = cluster.wait_whole()
    roles = (f"roles.{name}.password=generated" for name in ("blog", "wiki"))
    do(primary, "config", "set", *roles, "databases.blog.owner=blog", "databases.wiki.owner=wiki")
    cluster.wait_until(lambda: primary.view()["declared"]["state"] == "current", 60, "they are created")
    blog = primary.command("dsn", "--user", "blog", "--database", "blog").stdout.strip()
    psycopg.connect(blog).close()
    with pytest.raises(psycopg.OperationalError, match="permission denied for database"):
        psycopg.connect(blog, dbname="wiki")
    assert primary.command("dsn", "--user", "blog", "--database", "wiki").returncode == 4


def expect_strangers_learn_nothing(cluster: Cluster) -> None:
    for node in cluster:
        trusted = ssl.create_default_context(cafile=node.config["tls"]["ca"])
        with httpx2.Client(base_url=shown(node)["api_url"], verify=trusted, trust_env=False) as stranger:
            assert {path: stranger.get(path).status_code for path in _PRIVATE} == dict.fromkeys(_PRIVATE, 401)
            polled = [stranger.get(path) for path in ("liveness", "cluster", "metrics")]
            assert [answer.status_code for answer in polled] == [200] * 3
            assert not [answer.url for answer in polled if "blog" in answer.text]


def expect_tenants_apart(cluster: Cluster) -> None:
    """Use a router with a PgBouncer that may pool, and one with Debian 12's."""
    primary = cluster.wait_whole()
    blog = primary.command("dsn", "--user", "blog", "--database", "blog").stdout.strip()
    with psycopg.connect(blog) as owner:
        owner.execute(TENANTS)
    token = primary.command("router", "invite", "--user", "blog").stdout.strip()
    for program in (str(stable_pgbouncer()), "pgbouncer"):
        with Router(cluster, pgbouncer=program, token=token) as router:
            pooled = make_conninfo(blog, host="127.0.0.1", port=router.port, sslmode="disable")
            assert tenants_outcome(pooled) == "own rows"
            assert program == "pgbouncer" or router.setting("pool_mode") == "transaction"
            router.end()


def tenants_outcome(dsn: str) -> str:
    """Return "own rows", or the error of a tenant. Another tenant's row fails the test."""
    with ExitStack() as stack:
        try:
            options = {"autocommit": True, "connect_timeout": 10, "prepare_threshold": None}
            clients = {tenant: stack.enter_context(closing(psycopg.connect(dsn, **options))) for tenant in "123"}
            for tenant, client in clients.items():
                client.execute(f"SET app.tenant = '{tenant}'")
            rows = {tenant: client.execute(_OWN_ROWS).fetchall() for tenant, client in clients.items()}
        except psycopg.Error as error:
            return str(error)
    if rows != {tenant: [(tenant,)] for tenant in "123"}:
        pytest.fail(f"tenants have got other rows: {rows}")
    return "own rows"
