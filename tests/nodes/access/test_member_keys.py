"""R32: members are bound to their keys, and that locks no cluster out."""

import shutil
import signal
import time
from datetime import timedelta

import pytest

from appliance.node.tls.certificates import read
from raft.certificates import key_digest
from raft.tls import Tls
from tests.harness.certificates import copy, now
from tests.harness.cluster import Cluster, view_of
from tests.harness.ledger import Ledger
from tests.harness.newcomer import newcomer
from tests.harness.operating import do
from tests.nodes.access.clients import checks, https, logs_in, tls_of

pytestmark = pytest.mark.timeout(400)
HOST_FILES = ("raft", "data", "credentials.json", "pgpass", "notes.json")


def bound(cluster):
    for node in cluster:
        node.config["http"]["tls"] = True
    cluster.up()
    for node in cluster:
        forged = cluster.certificates.member(node.name)
        cluster.wait_until(lambda n=node, f=forged: https(n, certificate=f) == 401, 20, "its key is bound")
        assert https(node, certificate=tls_of(node)) == 200
    return cluster


def saved(node, directory):
    directory.mkdir()
    kept = Tls(*(directory / name for name in ("ca.crt", "node.crt", "node.key")))
    copy(tls_of(node), kept)
    return kept


def wipe(node):
    for name in HOST_FILES:
        path = node.directory / name
        shutil.rmtree(path) if path.is_dir() else path.unlink(missing_ok=True)


def join(cluster, member, node):
    token = do_plain(member, "members", "add", node.name).split()[3]
    do_plain(node, "join", "--token", token)
    node.start()
    return cluster.wait_whole(90)


def do_plain(node, *words):
    done = node.command(*words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def refusals(node):
    return " ".join(line["reason"] for line in node.logged("peer.refused"))


def test_a_replaced_and_a_removed_host_lose_raft_and_the_api(tmp_path):
    with Cluster() as cluster:
        made = cluster.certificates
        primary, (replaced, removed) = bound(cluster).primary(), cluster.standbys()
        cluster.entrust(primary)
        cluster.entrust(removed)
        assert https(primary, certificate=made.member("alice")) == 401
        assert https(primary, certificate=made.member(replaced.name)) == 401

        old = saved(replaced, tmp_path / "old")
        replaced.lose_host()
        wipe(replaced)
        copy(made.member(replaced.name), tls_of(replaced))
        replaced.start()
        cluster.wait_until(lambda: "not bound" in refusals(primary), 20, "a certificate alone admits no host")
        assert not view_of(replaced).get("quorum")
        assert not (replaced.directory / "credentials.json").exists()
        replaced.end(signal.SIGINT)
        join(cluster, primary, replaced)
        assert (https(primary, certificate=old), https(primary, certificate=tls_of(replaced))) == (401, 200)

        new = saved(replaced, tmp_path / "new")
        replaced.end(signal.SIGINT)
        (replaced.directory / "raft").rename(replaced.directory / "raft.new")
        copy(old, tls_of(replaced))
        replaced.start()
        cluster.wait_until(lambda: "revoked key" in refusals(primary), 20, "the old host is refused")
        replaced.end(signal.SIGINT)
        shutil.rmtree(replaced.directory / "raft")
        (replaced.directory / "raft.new").rename(replaced.directory / "raft")
        copy(new, tls_of(replaced))
        replaced.start()
        cluster.wait_whole()

        former = saved(removed, tmp_path / "removed")
        removed.end(signal.SIGINT)
        cluster.wait_until(lambda: primary.command("members", "remove", removed.name, "--yes").returncode == 0, 30, "")
        do(primary, "config", "set", "api_certificates=any")
        assert (https(primary, certificate=former), https(primary, certificate=made.member("script"))) == (401, 200)
        found = checks(primary)
        assert {"access.certificates", "access.ca_key", "access.passwords"} <= found.keys()
        assert (removed.name in found["access.ca_key"], replaced.name in found["access.ca_key"]) == (True, False)
        do(primary, "passwords", "rotate")
        assert {"access.passwords", "access.role_password"} & checks(primary).keys() == {"access.role_password"}
        do(primary, "passwords", "rotate", "--application")
        assert "access.role_password" not in checks(primary)

        wipe(removed)
        join(cluster, primary, removed)
        assert key_digest(read(tls_of(removed).cert)[0]) != key_digest(read(former.cert)[0])
        assert https(primary, certificate=former) == 401


def test_a_replaced_primary_that_the_election_needs_joins_again_with_its_data(tmp_path):
    with Cluster() as cluster:
        primary, standbys = bound(cluster).primary(), cluster.standbys()
        cluster.entrust(standbys[0])
        for standby in standbys:
            do(primary, "members", "tag", standby.name, "nosync=true")
        cluster.wait_until(lambda: not primary.view()["sync"]["members"], 30, "commits wait for no standby")
        primary.sql("CREATE TABLE precious AS SELECT 1 AS n")
        old = saved(primary, tmp_path / "old")
        primary.lose_host()
        cluster.wait_until(lambda: standbys[0].view()["primary"] is None, 30, "the election waits")

        def join_as_primary():
            do_plain(primary, "join", "--token", do_plain(standbys[0], "members", "add", primary.name).split()[3])

        copy(cluster.certificates.member(primary.name), tls_of(primary))
        own = [path for name in HOST_FILES if (path := primary.directory / name).exists()]
        for path in own:
            path.rename(f"{path}.old")
        join_as_primary()
        primary.start()
        cluster.wait_until(lambda: primary.view()["quorum"], 60, "the new host has the Raft log")
        cluster.wait_until(lambda: primary.view()["raft"]["members"][primary.name]["role"] == "voter", 60, "it votes")
        primary.end(signal.SIGINT)
        wipe(primary)
        for path in own:
            path.with_name(f"{path.name}.old").rename(path)
        copy(old, tls_of(primary))
        primary.start()
        cluster.wait_until(lambda: "revoked key" in refusals(standbys[0]), 20, "the old host is refused")

        primary.end(signal.SIGINT)
        join_as_primary()
        primary.start()
        cluster.wait_until(lambda: cluster.primary().sql("TABLE precious") == [(1,)], 90, "writes resume")


def test_new_keys_from_a_new_ca_are_accepted_without_a_quorum():
    """As after the expiry of the CA: no node can reach another, and every file is replaced by hand."""
    with Cluster() as cluster:
        made, first = cluster.certificates, bound(cluster)["n1"]
        for node in cluster:
            node.end(signal.SIGINT)
        made.authority = made.new_authority()
        made.trust(made.authority)
        for node in cluster:
            copy(made.member(node.name), tls_of(node))
        cluster.start()
        cluster.wait_whole()
        for node in cluster:
            cluster.wait_until(lambda node=node: https(first, certificate=tls_of(node)) == 200, 20, "its key is bound")
        assert [event["kind"] for event in first.get("events")["events"]].count("member.key_changed") == 3


def test_a_member_returns_after_its_certificate_has_expired_and_the_leader_is_a_new_host():
    with Cluster() as cluster:
        made, primary = cluster.certificates, bound(cluster).primary()
        absent, other = cluster.standbys()
        cluster.entrust(primary)
        copy(made.member(absent.name, valid_for=timedelta(seconds=20)), tls_of(absent))
        cluster.wait_until(lambda: absent.logged("certificate.renewed"), 40, "a peer renews it")
        absent.end(signal.SIGINT)
        expiry = read(tls_of(absent).cert)[0].not_valid_after_utc

        new = newcomer(cluster, "n4")
        do_plain(new, "join", "--token", do_plain(primary, "members", "add", "n4").split()[3])
        cluster.nodes["n4"] = new
        new.start()
        copy(made.member(other.name), tls_of(other))
        cluster.wait_until(lambda: view_of(new)["raft"]["members"]["n4"]["role"] == "voter", 90, "n4 votes")
        cluster.wait_until(lambda: now() > expiry, 30, "the certificate has expired")
        cluster.lead(new)

        absent.start()
        cluster.wait_whole()
        assert tls_of(absent).problem() is None


def test_a_quorum_recovery_admits_new_hosts_without_tokens():
    with Cluster() as cluster:
        made, survivor, lost = cluster.certificates, bound(cluster).primary(), cluster.standbys()
        for node in lost:
            node.lose_host()
            wipe(node)
            copy(made.member(node.name), tls_of(node))
        survivor.end(signal.SIGINT)
        dead = [word for node in lost for word in ("--dead", node.name)]
        do(survivor, "raft", "recover", *dead, "--allow-data-loss")
        cluster.start()
        cluster.wait_whole(120)
        records = survivor.get("audit", kind="changes")["records"]
        assert "appliance raft recover" in [record["action"] for record in records]


def test_certificates_of_40_s_renew_on_a_witness_without_a_client_error():
    with Cluster(roles={"n3": "witness"}) as cluster:
        for node in cluster:
            copy(cluster.certificates.member(node.name, valid_for=timedelta(seconds=40)), tls_of(node))
        cluster.entrust(cluster["n2"])
        primary, witness = bound(cluster).primary(), cluster["n3"]
        verified = {"sslmode": "verify-full", "sslrootcert": str(tls_of(primary).ca)}
        until = now() + timedelta(seconds=90)
        with Ledger(cluster) as ledger:
            while now() < until:
                assert logs_in(primary, "app", primary.password(), **verified)
                assert https(witness, path="/liveness") == 200
                time.sleep(0.2)
            ledger.audit(primary).expect_uninterrupted()
        assert len(witness.logged("certificate.renewed")) > 2
        assert cluster.wait_whole() is primary
        do_plain(witness, "certs", "renew")
