"""Links and logins between Citus groups on real nodes (R27). None of this needs Citus."""

import json
import shutil
import signal
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import psycopg
import pytest

from appliance.features.link import token
from appliance.features.link.messages import AskPasswords, LinkError, Passwords
from appliance.features.link.wire import Connection, Identity
from raft.tls import Tls
from tests.harness.certificates import Certificates, copy, write
from tests.harness.citus import citus_groups, refusal
from tests.harness.crash import crash_and_fail_over
from tests.harness.newcomer import newcomer
from tests.harness.operating import do
from tests.harness.processes import send
from tests.suite.servers import prefix_of

pytestmark = pytest.mark.timeout(400)


@contextmanager
def small_groups(sizes, *, installed=True):
    """Run with stand_in.sql as the extension and a harmless library. PostgreSQL 18 can load them from anywhere."""
    if (prefix := prefix_of(18)) is None:
        pytest.skip("needs PostgreSQL 18, or micromamba")
    with citus_groups(prefix / "bin", sizes) as groups:
        (place := groups[0].directory / "extension").mkdir()
        if installed:
            (place / "citus.so").symlink_to(prefix / "lib/tcn.so")
            (place / "citus.control").write_text("default_version = '13.0-0'\nschema = pg_catalog\n")
            shutil.copyfile(Path(__file__).with_name("stand_in.sql"), place / "citus--13.0-0.sql")
        paths = {"extension_control_path": str(place.parent), "dynamic_library_path": f"{place}:$libdir"}
        for node in groups.nodes:
            parameters = {"stand_in.group": node.config["citus"]["group"], **paths}
            node.config["bootstrap"]["config"]["postgresql"] = {"parameters": parameters}
        yield groups


def tls_of(node):
    return Tls(*(Path(node.config["tls"][key]) for key in ("ca", "cert", "key")))


def login(client, server, user="postgres", tls=None):
    """Connect as Citus on `client` would. Return the role, or the error."""
    tls = tls or tls_of(client)
    files = {"sslrootcert": client.data_dir / "appliance_ca.crt", "sslcert": tls.cert, "sslkey": tls.key}
    target = {"host": server.place.host, "port": server.place.postgres_port, "user": user, "dbname": "app"}
    try:
        with psycopg.connect(**target, **files, sslmode="verify-full", connect_timeout=10) as connection:
            return connection.execute("SELECT current_user").fetchone()[0]
    except psycopg.OperationalError as error:
        return str(error)


def accept(node, ticket):
    return node.post("links", {"token": ticket.encode()})


def test_groups_log_in_by_certificate_and_the_rows_follow_each_new_primary(tmp_path):
    with small_groups((1, 2)) as groups:
        coordinator, first, second = groups.start().nodes
        assert "certificate verify failed" in login(coordinator, first)
        expired = coordinator.post("links/invitations", {"peer": "shard1", "kind": "citus", "valid_for": "1ms"})
        assert "has expired" in accept(first, token.decode(expired.body["token"])).body["detail"]
        ticket = token.decode(groups.token(1))
        assert accept(first, replace(ticket, secret="guess")).body["code"] == "link.token"
        assert [accept(node, ticket).status for node in (first, second)] == [200, 200]
        groups.settled()
        assert groups.rows() == {(0, "primary"): "n1", (1, "primary"): "n2", (1, "secondary"): "n3"}

        assert [login(coordinator, first), login(second, coordinator)] == ["postgres", "postgres"]
        assert login(coordinator, second, "app") == "app"
        assert "pg_hba.conf rejects" in login(coordinator, second)
        assert "authentication failed" in login(coordinator, first, tls=groups[0].certificates.member("n11"))
        assert "SSL" in login(coordinator, first, tls=Certificates(tmp_path, "coordinator").member("n1"))
        own = Identity(tls_of(first).cert, tls_of(first).key)
        with Connection.open(ticket.link, ticket.card, "n1", own) as link, pytest.raises(LinkError, match="not answer"):
            link.ask(AskPasswords(), Passwords, 5)

        assert "holds reads and writes" in refusal(first, "switchover", "--yes", code=0)
        groups.settled()
        assert groups.rows() == {(0, "primary"): "n1", (1, "primary"): "n3", (1, "secondary"): "n2"}
        assert "pg_hba.conf rejects" in login(coordinator, first)

        coordinator.tell(signal.SIGSTOP)  # no election waits for a link
        crash_and_fail_over(groups[1], old := groups.primary(1))
        new = groups.primary(1, but=old)
        coordinator.tell(signal.SIGCONT)
        groups.settled()
        assert (groups.rows()[1, "primary"], login(coordinator, new)) == (new.name, "postgres")


def test_a_primary_behind_its_gate_neither_accepts_nor_reaches_other_groups():
    with small_groups((1, 2)) as groups:
        for node in groups[1]:
            node.config["bootstrap"]["config"]["synchronous_mode_strict"] = True
        coordinator, primary, standby = groups.start().link().nodes
        assert "sslkey" in primary.order("SHOW citus.node_conninfo")[0][0]
        send(postmaster := standby.postmaster, signal.SIGSTOP)  # it starts no new WAL receiver
        assert primary.post("restarts", {"members": [primary.name]}).status == 202
        groups.wait_until(lambda: primary.order("SHOW appliance.admits") == [("off",)], "the gate is closed")
        assert "pg_hba.conf rejects" in login(coordinator, primary)
        assert "sslkey" not in primary.order("SHOW citus.node_conninfo")[0][0]
        send(postmaster, signal.SIGCONT)
        groups.settled()
        assert login(coordinator, groups.primary(1)) == "postgres"


def test_a_group_that_does_not_fit_is_refused_and_a_killed_link_is_completed():
    with small_groups((1, 1, 1)) as groups:
        coordinator, one, two = groups.nodes
        two.config["citus"]["group"] = two.config["bootstrap"]["config"]["postgresql"]["parameters"][
            "stand_in.group"
        ] = 1
        line = groups.start().token(1)
        for victim in (coordinator, one):
            with one.begin("link", "accept", line) as accepting:
                groups.wait_until(lambda: coordinator.view()["links"][0]["state"] != "invited", "the token is used")
                victim.end(signal.SIGKILL)
                victim.start()
                accepting.communicate(timeout=60)
        groups.wait_until(lambda: one.command("link", "accept", line).returncode == 0, "the token is accepted")
        groups.settled()
        assert "already used by shard1" in refusal(two, "link", "accept", line)
        assert "group 1 is already linked" in refusal(two, "link", "accept", groups.token(2))
        do(two, "config", "set", "citus.group=2", "postgresql.parameters.stand_in.group=2")
        for version, code in (("14.0-1", 4), ("13.0-0", 0)):
            two.order(f"UPDATE pg_extension SET extversion = '{version}' WHERE extname = 'citus'", "app")
            groups.wait_until(lambda v=version: two.view()["citus"]["groups"][0]["citus"] == v, "it is recorded")
            assert (len(groups.rows()), two.view()["links"]) == (2, [])
            assert ("has Citus 14.0-1" in refusal(two, "link", "accept", groups.token(2), code=code)) is bool(code)
        groups.settled()
        assert login(one, two) == "postgres"
        assert "run this at the coordinator" in refusal(one, "citus", "add", "shard3")
        assert "may hold shards" in refusal(coordinator, "link", "remove", "shard1", "--yes")
        assert "can split a transaction" in refusal(one, "config", "set", "synchronous_mode=off", "--yes")


def test_a_link_outlives_a_groups_ca_and_all_of_its_members():
    with small_groups((1, 1)) as groups:
        coordinator, old = groups.start().link().nodes
        files, retired = groups[1].certificates, groups[1].certificates.member("n2", file="retired")
        before, files.authority = files.authority, files.new_authority()
        for trusted in ((before, files.authority), (files.authority,)):
            files.trust(*trusted)
            write(tls_of(old).ca, retired.ca.read_bytes())
            groups.wait_until(lambda t=trusted: len(old.view()["links"][0]["trusts"]) == len(t), "the peer knows")
            groups.settled()
            copy(files.member("n2"), tls_of(old))
        assert "SSL" in login(old, coordinator, tls=retired)
        groups[1].entrust(old)
        new = groups[1].nodes["n3"] = newcomer(groups[1], "n3")
        line = json.loads(old.command("members", "add", "n3", "-o", "json").stdout)["token"]
        groups.wait_until(lambda: new.command("join", "--token", line).returncode == 0, "n3 has joined")
        groups.repair(new)
        do(new, "switchover")
        groups.wait_until(lambda: new.command("members", "remove", "n2", "--force", "--yes").returncode == 0, "n2 goes")
        groups[1].nodes.pop("n2").lose_host()
        groups.wait_until(lambda: groups.rows() == {(0, "primary"): "n1", (1, "primary"): "n3"}, "the rows follow")
        groups.settled()
        assert [login(new, coordinator), login(coordinator, new)] == ["postgres", "postgres"]
        assert "authentication failed" in login(old, coordinator)


def test_a_host_without_citus_or_tls_is_refused():
    with small_groups((1, 1), installed=False) as groups:
        later, plain = groups.nodes
        del later.config["citus"], plain.config["tls"]
        plain.start()
        groups[0].up()
        assert "Citus is not installed" in refusal(later, "config", "set", "citus.group=0", "citus.database=x", "--yes")
        assert "not a Citus group" in refusal(later, "citus", "status")
        assert "no `tls` section" in refusal(plain, "bootstrap")
        assert (later.view()["config_version"], plain.data_dir.exists()) == (1, False)
