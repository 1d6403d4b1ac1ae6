"""Closed reads, the rate limit, client certificates, and what strangers are not shown."""

import re
import ssl
from contextlib import contextmanager
from dataclasses import replace

import httpx2
import pytest

from appliance.api.http.auth import Admission
from appliance.api.http.rate_limit import RateLimit
from appliance.api.http.tls import Encryption
from appliance.api.server import ApiServer
from appliance.cluster.records import Config
from tests.harness.certificates import Certificates
from tests.unit.api.building import state

BEARER = {"authorization": "Bearer t"}


@contextmanager
def serving(node, **more):
    api = ApiServer(node, "127.0.0.1:0", None, "t", **more)
    api.start()
    try:
        yield f"http{'s' * ('encryption' in more)}://127.0.0.1:{api.addresses[0][1]}"
    finally:
        api.stop(5.0)


@pytest.mark.parametrize(("open_", "health"), [("health", 200), ("none", 401)])
def test_one_setting_closes_reads(node, open_, health):
    with serving(node, admission=Admission(open_)) as url, httpx2.Client(timeout=60) as http:
        for path in ("/metrics", "//patroni", "/cluster/", "/config", "/history", "/api/v1/cluster", "/openapi.json"):
            assert [http.get(url + path, headers=h).status_code for h in ({}, BEARER)] == [401, 200], path
        for path in ("/", "/primary", "/liveness"):
            answer = http.get(url + path)
            assert (answer.status_code, "pg1" in answer.text) == (health, False)
        assert http.get(f"{url}/primary", headers=BEARER).json()["role"] == "primary"


def test_who_asks_too_often_is_told_to_wait_and_neither_health_checks_nor_operators_suffer(node):
    with serving(node, admission=Admission(rate_limit=1)) as url, httpx2.Client(base_url=url, timeout=60) as http:
        assert http.put("/api/v1/pause").status_code == 401
        refused = http.get("/cluster")
        assert (refused.status_code, refused.json()["code"]) == (429, "api.rate")
        assert 1 <= int(refused.headers["retry-after"]) <= 8
        assert {http.get("/primary").status_code for _ in range(20)} == {200}
        assert http.put("/api/v1/pause", headers=BEARER).status_code == 200


def test_the_limit_lets_a_burst_through_and_then_its_rate():
    limit = RateLimit(8)
    passed = [sum(not limit.wait_s("a", 1, now_s) for _ in range(100)) for now_s in (0, 1, 2, 100)]
    assert passed == [17, 8, 8, 17]
    assert limit.wait_s("b", 1, 100) == 0


@pytest.mark.parametrize("path", ["/config", "/api/v1/config", "/api/v1/config/history"])
def test_strangers_are_shown_no_secret_of_the_configuration(node, http, trusted, path):
    document = {"postgresql": {"pg_hba": ["host all all all ldap ldapbindpasswd=hunter2"]}}
    node.value = replace(node.value, state=state(config=Config(2, document)))
    assert "ldapbindpasswd=[HIDDEN]" in http.get(path).text
    assert "hunter2" in trusted.get(path).text


def test_the_documentation_needs_no_other_host(http):
    page = http.get("/api/docs")
    assert page.headers["content-security-policy"].startswith("default-src 'self';")
    assert "//" not in page.text
    assert [http.get(path).status_code for path in re.findall(r'"(/api/[^"]+)"', page.text)] == [200] * 3


ANY_CERTIFICATE = Config(1, {"api_certificates": "any"})


def pause(url, ca, own=None):
    context = ssl.create_default_context(cafile=ca)
    if own is not None:
        context.load_cert_chain(own.cert, own.key)
    return httpx2.put(f"{url}/api/v1/pause", verify=context).status_code


def test_a_certificate_of_the_cluster_is_a_right_unless_its_member_was_removed(node, tmp_path):
    issued = Certificates(tmp_path)
    tls = issued.member("pg1")
    node.value = replace(node.value, state=state(removed=frozenset({"pg9"}), config=ANY_CERTIFICATE))
    with serving(node, encryption=Encryption(tls.cert, tls.key, tls.ca)) as url:
        assert [pause(url, tls.ca, own) for own in (None, issued.member("pg9"), issued.member("ann"))] == [
            401,
            401,
            200,
        ]
        with pytest.raises(httpx2.TransportError):
            pause(url, tls.ca, issued.member("pg2", authority=issued.new_authority()))
    assert [request.requester for request in node.requests] == ["certificate of ann from 127.0.0.1"]


def test_by_default_only_a_members_certificate_is_a_right(node, tmp_path):
    issued = Certificates(tmp_path)
    tls = issued.member("pg1")
    with serving(node, encryption=Encryption(tls.cert, tls.key, tls.ca)) as url:
        assert [pause(url, tls.ca, issued.member(name)) for name in ("ann", "pg2")] == [401, 200]


def test_new_files_are_served_once_they_fit_together(node, tmp_path):
    old, new = Certificates(tmp_path / "old"), Certificates(tmp_path / "new")
    tls, following = old.member("pg1"), new.member("pg1")
    encryption = Encryption(tls.cert, tls.key, tls.ca)
    node.value = replace(node.value, state=state(config=ANY_CERTIFICATE))
    with serving(node, encryption=encryption) as url:
        tls.cert.write_bytes(following.cert.read_bytes())
        encryption.renew()
        assert pause(url, tls.ca, old.member("ann")) == 200
        tls.key.write_bytes(following.key.read_bytes())
        tls.ca.write_bytes(following.ca.read_bytes())
        encryption.renew()
        assert pause(url, following.ca, new.member("ann")) == 200
        with pytest.raises(httpx2.TransportError):
            pause(url, following.ca, old.member("ann"))
