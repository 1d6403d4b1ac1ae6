"""How hosts without a route fetch packages from where this machine does: a proxy, for names and web ports only."""

import re
import select
import socket
from contextlib import suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer
from urllib.parse import urlsplit

PORT = 3128
LIMIT_S = 180


class Proxy(ThreadingTCPServer):
    """Listens in the network namespace of who makes it, and connects from that of who serves."""

    daemon_threads = True

    def __init__(self, address):
        super().__init__((address, PORT), _Relay)


class _Relay(StreamRequestHandler):
    rbufsize, timeout = 0, LIMIT_S

    def handle(self):
        with suppress(OSError, ValueError):
            method, target, version = self.rfile.readline().decode().split()
            headers = "".join(f"{line}\r\n" for line in iter(lambda: self.rfile.readline().decode().strip(), ""))
            url = urlsplit(f"//{target}" if method == "CONNECT" else target)
            if url.port not in {None, 80, 443} or not re.search(r"\.(?!local$)[a-z]+$", url.hostname or ""):
                return
            with socket.create_connection((url.hostname, url.port or 80), LIMIT_S) as far:
                if method == "CONNECT":
                    self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
                else:
                    far.sendall(f"{method} {url.path} {version}\r\n{headers}Connection: close\r\n\r\n".encode())
                other = {far: self.connection, self.connection: far}
                while (ready := select.select(other, [], [], LIMIT_S)[0]) and (data := ready[0].recv(1 << 18)):
                    other[ready[0]].sendall(data)
