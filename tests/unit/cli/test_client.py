"""The API client with a node that is slow, or whose TLS settings differ from the client's."""

import socket
import time

import pytest

from appliance.api import middleware
from appliance.api.http.tls import Encryption
from appliance.api.server import ApiServer
from appliance.cli.client import api
from appliance.cli.client.target import Endpoint, named_target
from appliance.cli.term.exits import Code, CommandError
from tests.harness.certificates import Certificates


def test_a_read_waits_for_a_node_that_is_loading_its_api(appliance, url, monkeypatch):
    monkeypatch.setattr(api, "LOADING_LIMIT_S", 100)
    monkeypatch.setattr(middleware, "preload", lambda: time.sleep(0.5))
    monkeypatch.setattr(api, "READ_LIMIT_S", 0.1)
    monkeypatch.setattr(api, "AWAKE_LIMIT_S", 20)

    assert appliance("history", "--api", url).code == 0


def test_a_read_is_not_repeated_for_a_hung_node(appliance, monkeypatch):
    monkeypatch.setattr(api, "READ_LIMIT_S", 0.1)
    monkeypatch.setattr(api, "AWAKE_LIMIT_S", 0.1)
    monkeypatch.delattr(api, "LOADING_LIMIT_S")
    with socket.create_server(("127.0.0.1", 0)) as hung:
        assert appliance("status", "--api", f"127.0.0.1:{hung.getsockname()[1]}").code == 3


def test_a_user_without_access_to_the_socket_and_the_ca_is_not_allowed(tmp_path, url, monkeypatch):
    def deny(_):
        raise PermissionError

    monkeypatch.setattr("appliance.cli.client.http._UnixConnection.connect", deny)
    endpoint = Endpoint(url.replace("http:", "https:"), tmp_path / "api.sock", ca=str(tmp_path / "ca.crt"))
    with pytest.raises(CommandError, match="run this as root") as raised:
        api.Client([endpoint]).cluster()
    assert raised.value.code is Code.NOT_ALLOWED


@pytest.mark.parametrize(("scheme", "hint"), [("http", "use https://"), ("https", "ca.crt in APPLIANCE_CA")])
def test_the_error_for_an_https_node_names_the_missing_setting(appliance, node, tmp_path, scheme, hint):
    tls = Certificates(tmp_path / "tls").member("pg1")
    server = ApiServer(node, "127.0.0.1:0", None, "token", Encryption(tls.cert, tls.key, tls.ca))
    server.start()
    try:
        found = appliance("status", "--api", f"{scheme}://127.0.0.1:{server.addresses[0][1]}")
    finally:
        server.stop(3.0)

    assert found.code == 3
    assert hint in found.err


@pytest.mark.parametrize(("http_open", "presents"), [("all", False), ("health", True), ("none", True)])
def test_other_members_get_the_nodes_certificate_only_if_reads_need_one(tmp_path, monkeypatch, http_open, presents):
    tls = Certificates(tmp_path / "tls").member("pg1")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "own.sock"))
    (tmp_path / "node.yml").write_text(
        f"cluster: shop\nhttp: {{open: {http_open}, socket: {tmp_path}/own.sock}}\n"
        f"tls: {{ca: {tls.ca}, cert: {tls.cert}, key: {tls.key}}}\n"
    )
    monkeypatch.setenv("APPLIANCE_CONFIG", str(tmp_path / "node.yml"))

    (own,) = named_target("").endpoints
    other = own.other_member("https://pg2:8008")

    assert (other.socket, other.ca) == (None, str(tls.ca))
    assert other.certificate == ((str(tls.cert), str(tls.key)) if presents else None)
