"""`http.allowlist` limits changes by client address, and never delays a health check."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import httpx2
import pytest
from pydantic import ValidationError

from appliance.api.http.auth import Admission
from appliance.api.server import ApiServer
from appliance.config.sections import HttpSection
from tests.unit.api.building import state
from tests.unit.api.http.test_admission import BEARER, serving


def client(url, address):
    return httpx2.Client(
        base_url=url, headers=BEARER, timeout=60, transport=httpx2.HTTPTransport(local_address=address)
    )


@pytest.mark.parametrize("entry", ["127.0.0.1", "127.0.0.1/31", "localhost"])
def test_only_listed_addresses_may_change_anything_and_all_may_read(node, entry):
    with serving(node, admission=Admission(allowlist=("::1", entry))) as url:
        with client(url, "127.0.0.2") as other:
            refused = other.put("/api/v1/pause")
            assert (refused.status_code, refused.json()["code"]) == (403, "access.address")
            assert (other.post("/reload").status_code, other.post("/reload").text[:16]) == (403, "Access is denied")
            assert [other.get(path).status_code for path in ("/primary", "/api/v1/cluster")] == [200, 200]
        assert node.requests == []
        with client(url, "127.0.0.1") as listed:
            assert listed.put("/api/v1/pause").status_code == 200
            assert listed.put("/api/v1/pause", headers={"authorization": "Bearer wrong"}).status_code == 401


def test_members_are_allowed_while_they_are_members(node):
    with serving(node, admission=Admission(allowlist_include_members=True)) as url, client(url, "127.0.0.2") as http:
        for host, status in (("127.0.0.3", 403), ("127.0.0.2", 200), ("127.0.0.3", 403)):
            pg2 = replace(state().members["pg2"], api_url=f"http://{host}:8008", raft=f"{host}:7400")
            node.value = replace(node.value, state=state(members={"pg2": pg2}))
            assert http.put("/api/v1/pause").status_code == status


def test_the_unix_socket_is_exempt(node, tmp_path):
    api = ApiServer(node, "127.0.0.1:0", tmp_path / "s", "t", admission=Admission(allowlist=("127.0.0.9",)))
    api.start()
    try:
        with httpx2.Client(timeout=60, transport=httpx2.HTTPTransport(uds=str(tmp_path / "s"))) as http:
            assert http.put("http://node/api/v1/pause").status_code == 200
    finally:
        api.stop(5.0)


def test_a_resolver_that_hangs_delays_no_health_check(node, monkeypatch):
    asked, released, real = threading.Event(), threading.Event(), socket.getaddrinfo

    def resolve(host, *arguments, **options):
        if host == "slow.invalid":
            asked.set()
            released.wait(30)
            host = "127.0.0.1"
        return real(host, *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    with serving(node, admission=Admission(allowlist=("slow.invalid",))) as url, ThreadPoolExecutor() as pool:
        change = pool.submit(httpx2.put, f"{url}/api/v1/pause", headers=BEARER, timeout=20)
        assert asked.wait(10)
        assert httpx2.get(f"{url}/primary").status_code == 200
        assert change.result().status_code == 403
        released.set()
        assert httpx2.put(f"{url}/api/v1/pause", headers=BEARER).status_code == 200


def section(*entries):
    return HttpSection.model_validate({"socket": "/s", "token_file": "/t", "allowlist": entries})


@pytest.mark.parametrize("entry", ["10.0.1", "10.0.0.256", "10.0.0.0/33", "10.0.0.1:8008", "a b", "*", "", "http://a"])
def test_an_entry_that_could_match_nothing_is_refused(entry):
    with pytest.raises(ValidationError, match="is not an address, a network or a host name"):
        section(entry)


def test_addresses_networks_and_names_are_accepted():
    entries = ("10.0.0.5", "10.0.0.5/24", "fd00::/8", "::1", "admin.example.com", "pg1")
    assert section(*entries).allowlist == entries
