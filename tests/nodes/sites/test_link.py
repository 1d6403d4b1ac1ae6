"""Two sites of one member each on loopback: tokens, certificates, and a link's life (R25, R26)."""

import json
import signal
import socket
import ssl
from dataclasses import replace
from pathlib import Path

import pytest

from appliance.features.link import token
from appliance.features.link.messages import AskPasswords, LinkError, Passwords
from appliance.features.link.wire import Connection, Identity
from tests.harness import backups
from tests.harness.certificates import Certificates
from tests.harness.cluster import Cluster
from tests.harness.newcomer import newcomer
from tests.harness.operating import do
from tests.harness.sites import AFTER_S, codes, invite, small_sites

pytestmark = pytest.mark.timeout(400)


def refusal(node, *words, code=4):
    done = node.command(*words)
    assert done.returncode == code, done
    return done.stderr


def rows(node):
    return [number for (number,) in node.sql("SELECT n FROM notes ORDER BY n")]


def test_the_primary_moves_by_a_switchover_and_by_the_arbiters_grant():
    with small_sites() as sites:
        east, west = sites["n1"], sites["n4"]
        sites.start()
        east.sql("CREATE TABLE notes AS SELECT 1 AS n")
        sites.link()
        assert west.sql("SHOW default_text_search_config") == east.sql("SHOW default_text_search_config")
        do(west, "site", "switchover", "--to", "west")
        west.sql("INSERT INTO notes VALUES (2)")
        assert sites.automate() is west
        sites.wait_until(lambda: rows(east) == [1, 2], 30, "east follows")
        west.lose_host()
        sites.wait_until(east.writable, AFTER_S + 30, "east takes over")
        west.start()
        assert sites.drop_lost() is east
        assert rows(west) == [1, 2]
        assert (west.metrics()["appliance_site_term"], west.metrics()["appliance_site_primary"]) == (3, 0)


def test_bad_tokens_and_requests_are_refused_and_leave_nothing():
    with small_sites() as sites, Cluster(1, name="other") as other:
        east, west, third = sites["n1"], sites["n4"], other["n1"]
        sites.start()
        other.start()
        assert "not a link token" in refusal(west, "link", "accept", "junk", code=2)
        assert "not bootstrapped" in refusal(west, "link", "invite")
        assert "has no link" in refusal(west, "bootstrap", "--standby-of", "east")
        assert "not linked" in refusal(east, "link", "invite", "--arbiter")
        assert "not linked" in refusal(east, "site", "switchover", "--to", "west", "--yes")
        expired = invite(sites.east, "--valid-for", "1ms")
        assert "has expired" in refusal(west, "link", "accept", expired)
        assert "the link is for elsewhere" in refusal(west, "link", "accept", invite(sites.east, "elsewhere"))
        line = invite(sites.east)
        ticket = token.decode(line)
        assert "unknown" in refusal(west, "link", "accept", replace(ticket, secret="guess").encode())
        assert "runs PostgreSQL 9" in refusal(west, "link", "accept", replace(ticket, major=9).encode())
        assert "different names" in refusal(east, "link", "accept", line)
        stranger = replace(ticket.card.authorities, pem=(other.certificates.directory / "ca.crt").read_text())
        forged = replace(ticket, card=replace(ticket.card, authorities=stranger))
        assert "not signed by a trusted CA" in refusal(west, "link", "accept", forged.encode())
        assert west.command("link", "accept", line, "--dry-run").returncode == 0
        assert (west.view()["links"], east.view()["links"][0]["state"]) == ([], "invited")

        do(west, "link", "accept", line)
        do(west, "link", "accept", line)
        assert "already used by west" in refusal(third, "link", "accept", line)
        assert "already linked" in refusal(east, "link", "invite")
        assert "--standby-of east" in refusal(west, "bootstrap")
        sites.wait_until(lambda: "site.not_following" in codes(east), 30, "east has heard from west")
        assert "west is not bootstrapped" in refusal(east, "site", "switchover", "--to", "west", "--yes")
        assert "not a site" in refusal(east, "site", "switchover", "--to", "north", "--yes")
        assert "linked to west" in refusal(east, "demote-cluster", "--host", "localhost", "--yes")
        assert "linked to west" in refusal(east, "config", "set", "standby_cluster.host=localhost", "--yes")
        do(east, "link", "remove", "west")
        other.bootstrap()
        other.wait_whole()
        assert "system identifier" in refusal(third, "link", "accept", invite(sites.east))


@pytest.mark.parametrize("victim", ["n1", "n4"])
def test_the_same_token_completes_a_link_after_either_side_was_killed(victim):
    with small_sites() as sites:
        east, west = sites["n1"], sites["n4"]
        sites.start()
        line = invite(sites.east)
        with west.begin("link", "accept", line) as accepting:
            while east.view()["links"][0]["state"] == "invited":
                assert accepting.poll() in {None, 0}
            sites[victim].end(signal.SIGKILL)
            sites[victim].start()
            accepting.communicate(timeout=60)
        sites.wait_until(lambda: west.command("link", "accept", line).returncode == 0, 60, "the token is accepted")
        do(west, "bootstrap", "--standby-of", "east")
        assert sites.settled() is east


def test_a_peers_certificate_opens_its_own_link_and_nothing_else(tmp_path):
    with small_sites() as sites:
        east, west = sites["n1"], sites["n4"]
        east.config["http"]["tls"] = True
        sites.start()
        ticket = token.decode(invite(sites.east))
        do(west, "link", "accept", ticket.encode())
        own = Identity(Path(west.config["tls"]["cert"]), Path(west.config["tls"]["key"]))

        def passwords(link, identity):
            with Connection.open(link, ticket.card, "n1", identity) as connection:
                return connection.ask(AskPasswords(), Passwords, 5)

        assert passwords(ticket.link, own).credentials["application"] == east.password()
        namesake = Certificates(tmp_path, "west").member("n4")
        member = Identity(Path(east.config["tls"]["cert"]), Path(east.config["tls"]["key"]))
        arbiters = token.decode(invite(sites.east, "--arbiter")).link
        strangers = (None, member, Identity(namesake.cert, namesake.key))
        for link, identity in (*((ticket.link, each) for each in strangers), (arbiters, own), ("0" * 16, own)):
            with pytest.raises(LinkError):
                passwords(link, identity)

        context = ssl.create_default_context(cafile=east.config["tls"]["ca"])
        context.load_cert_chain(own.cert, own.key)
        for port in (east.place.raft_port, east.place.http_port):
            assert _answer_to(context, port, b"PUT /api/v1/pause HTTP/1.1\r\nhost: x\r\n\r\n") == b""
        assert east.view()["pause"] is None
        assert "not signed by a trusted CA" in json.dumps(east.logged("peer.refused"))


def _answer_to(context, port, request):
    with socket.create_connection(("127.0.0.1", port), 5) as plain:
        try:
            with context.wrap_socket(plain, server_hostname="localhost") as secured:
                secured.sendall(request)
                return secured.recv(1000)
        except (ssl.SSLError, ConnectionError):
            return b""


def test_a_link_outlives_all_members_and_can_be_removed_and_made_again():
    with small_sites() as sites:
        east, old = sites["n1"], sites["n4"]
        sites.west.entrust(old)
        sites.start()
        east.sql("CREATE TABLE notes AS SELECT 1 AS n")
        sites.link()
        new = newcomer(sites.west, "n5")
        line = json.loads(old.command("members", "add", "n5", "-o", "json").stdout)["token"]
        assert new.command("join", "--token", line).returncode == 0
        sites.west.nodes["n5"] = new
        new.start()
        sites.settled()
        do(new, "switchover", "--to", "n5")
        sites.wait_until(
            lambda: new.command("members", "remove", "n4", "--force", "--yes").returncode == 0, 60, "n4 goes"
        )
        sites.west.nodes.pop("n4").lose_host()
        east.lose_host()  # it can start only if it has logged the new address
        east.start()
        sites.settled()
        assert [member["name"] for member in east.view()["links"][0]["members"]] == ["n5"]

        sites.mark_logs()
        for node, peer in ((new, "east"), (east, "west")):
            do(node, "link", "remove", peer)
        east.sql("INSERT INTO notes VALUES (2)")
        sites.wait_until(lambda: rows(new) == [1, 2], 30, "the standby cluster follows without a link")
        assert "standby_cluster" in new.get("config")["document"]
        do(new, "link", "accept", invite(sites.east))
        assert "standby_cluster" not in new.get("config")["document"]
        sites.settled()
        do(new, "site", "switchover", "--to", "west")
        sites.settled()
        do(new, "link", "accept", invite(sites.east, "west"))  # replaces the link, and keeps the term
        assert (sites.settled(), new.view()["site"]["term"], sites.jobs()) == (new, 2, [])


def test_each_site_takes_backups_while_it_is_the_primary_site():
    with small_sites() as sites:
        east, west = sites["n1"], sites["n4"]
        for site in (sites.east, sites.west):
            backups.with_backups(site)
        sites.west.start()
        backups.up(sites.east).order("CREATE TABLE kept AS SELECT 1 AS n")
        sites.link()
        assert "follows site east" in refusal(west, "backup", "now", "--yes")
        do(west, "site", "switchover", "--to", "west")
        backups.settled(sites.west).order("INSERT INTO kept VALUES (2)")
        sites.settled()
        do(east, "site", "promote", "--allow-data-loss")
        sites.drop_lost()
        switchover = ("site", "switchover", "--to", "west", "--yes")
        sites.wait_until(lambda: west.command(*switchover).returncode == 0, 90, "no backup is running in east")
        west.order("INSERT INTO kept VALUES (3)")
        assert west.view()["timeline"] == 20
        sites.wait_until(lambda: len(backups.backups(west)["backups"]) > 1, 120, "a backup closes the gap")
        backups.settled(sites.west)
        assert sites.settled() is west
        backups.run(west, "backup", "check")
        with backups.plainly_restored(sites.west, west) as server:
            assert server.sql("SELECT n FROM kept ORDER BY n") == [(1,), (2,), (3,)]


def test_a_backup_is_restored_across_the_timeline_numbers_that_a_promotion_skips():
    with small_sites() as sites:
        east, west = sites["n1"], sites["n4"]
        backups.with_backups(sites.east)
        sites.west.start()
        backups.up(sites.east).order("CREATE TABLE kept AS SELECT 1 AS n")
        (oldest,) = backups.backups(east)["backups"]
        sites.link()
        do(west, "site", "switchover", "--to", "west")
        west.order("INSERT INTO kept VALUES (2)")
        sites.settled()
        do(east, "site", "promote", "--allow-data-loss")
        east.order("INSERT INTO kept VALUES (3)")
        assert east.view()["timeline"] == 19
        backups.settled(sites.east)
        backups.run(east, "backup", "check")
        with backups.plainly_restored(sites.east, east, f"--set={oldest['label']}") as server:
            assert server.sql("SELECT n FROM kept ORDER BY n") == [(1,), (2,), (3,)]


def test_a_paused_primary_without_a_node_process_is_unknown_to_the_other_site():
    with small_sites(size=3, west_size=1) as sites:
        sites.start()
        primary, west = sites.link(), sites["n4"]
        other = sites.east.standbys()[0]
        do(other, "pause")
        primary.end(signal.SIGTERM)
        west.order("SELECT pg_wal_replay_pause()")
        primary.sql("CREATE TABLE notes AS SELECT generate_series(1, 200000) AS n")

        def is_reported():
            site = west.view()["site"]
            return "no current report" in site["peer_problem"] and (site["lag_bytes"] or 0) > 10 << 20

        sites.wait_until(is_reported, 60, "west measures its lag")
        assert west.view()["site"]["peer_ready"] is None
        assert other.view()["site"]["lag_bytes"] is None
