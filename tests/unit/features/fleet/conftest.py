"""API servers and misbehaving peers on loopback, and a contexts file for them."""

import json
import socket
import threading
from contextlib import ExitStack, suppress
from dataclasses import replace
from socketserver import ThreadingTCPServer
from urllib.request import urlopen

import pytest

from appliance.api.server import ApiServer
from tests.unit.api import building
from tests.unit.cli.conftest import _own_environment, appliance  # noqa: F401  # pytest finds them here


class _Peer(ThreadingTCPServer):
    request_queue_size = 256


class Fleet:
    def __init__(self, directory, stack):
        self.file = directory / "appliance" / "contexts.toml"
        self.file.parent.mkdir()
        self.requests = {}
        """what each peer has received, by URL"""
        self.hung_up = threading.Event()
        """a client has closed a connection that was still sending"""
        self._stack = stack

    def add(self, name, *urls, token="", **keys):
        if token:
            keys["token_file"] = self.file.with_name(f"{name}.token")
            keys["token_file"].write_text(token)
        values = [f"{key} = {json.dumps(value, default=str)}" for key, value in {"api": ",".join(urls), **keys}.items()]
        with self.file.open("a") as file:
            print(f"[contexts.{json.dumps(name)}]", *values, sep="\n", file=file)

    def node(self, change=lambda value: value, *, me="pg1", urls=None, **options):
        """Start a real API, whose token is `right`. Members that are not in `urls` refuse connections."""
        node, value, closed = building.Node(), building.published(me), self.refusing()
        members = {n: replace(m, api_url=(urls or {}).get(n, closed)) for n, m in value.state.members.items()}
        config = replace(value.state.config, document={**value.state.config.document, "backup": {"enabled": False}})
        node.value = change(replace(value, state=replace(value.state, members=members, config=config)))
        api = ApiServer(node, "127.0.0.1:0", None, "right", **options)
        api.start()
        self._stack.callback(api.stop, 3.0)
        return f"http{'s' * ('encryption' in options)}://127.0.0.1:{api.addresses[0][1]}"

    def view(self):
        with urlopen(f"{self.node()}/api/v1/cluster", timeout=60) as answer:
            return json.load(answer)

    def refusing(self):
        bound = self._stack.enter_context(socket.socket())
        bound.bind(("127.0.0.1", 0))
        return f"http://127.0.0.1:{bound.getsockname()[1]}"

    def hanging(self):
        listener = self._stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=256))
        return f"http://127.0.0.1:{listener.getsockname()[1]}"

    def answering(self, body, **options):
        content = body if isinstance(body, bytes) else json.dumps(body).encode()
        return self.sending(b"HTTP/1.1 200 OK\r\nx-applied-index: 1\r\n\r\n" + content, **options)

    def sending(self, content, *, trickle=False, before=lambda: None):
        ended = threading.Event()

        def handle(connection, *_):
            with suppress(OSError):
                self.requests.setdefault(url, []).append(connection.recv(65536).decode())
                before()
                connection.sendall(content)
                while trickle and not ended.wait(0.05):
                    connection.sendall(b" ")
                return
            self.hung_up.set()

        peer = self._stack.enter_context(_Peer(("127.0.0.1", 0), handle))
        url = f"http://127.0.0.1:{peer.server_address[1]}"
        threading.Thread(target=peer.serve_forever, args=(0.02,)).start()
        self._stack.callback(peer.shutdown)
        self._stack.callback(ended.set)
        return url


@pytest.fixture
def fleet(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setattr("appliance.features.fleet.client.TIMEOUT_S", 60.0)  # the machine may be busy
    with ExitStack() as stack:
        yield Fleet(tmp_path, stack)


@pytest.fixture
def rows(appliance):  # noqa: F811
    def read(command="status"):
        return {row["context"]: row for row in json.loads(appliance(command, "--all-contexts", "-o", "json").out)}

    return read
