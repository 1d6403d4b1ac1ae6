"""A real S3 server on loopback, optionally as far away as a cloud's."""

import http.client
import json
import queue
import socket
import socketserver
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext, suppress
from pathlib import Path

from tests.harness.certificates import Certificates
from tests.harness.places import free_ports
from tests.suite.servers import s3_program

S3_KEY, S3_SECRET = "AKIA4TESTED7KEY", "s3/secret+9c1e"
S3_SECRETS = f"s3_key: {S3_KEY}\ns3_secret: {S3_SECRET}\n"
_START_LIMIT_S = 120.0


@contextmanager
def s3_server(parent: Path, round_trip_s: float = 0.0) -> Iterator[dict[str, str]]:
    """Run SeaweedFS with HTTPS and one bucket below `parent`; yield the section `s3` of node.yml."""
    home, ports, weed = parent / "s3", free_ports(8), s3_program()
    tls = Certificates(home).member("s3")
    keys = [{"accessKey": S3_KEY, "secretKey": S3_SECRET}]
    identities = {
        "identities": [{"name": "tested", "credentials": keys, "actions": ["Admin", "Read", "Write", "List"]}]
    }
    (home / "s3.json").write_text(json.dumps(identities))
    parts = zip(("master", "volume", "filer", "s3"), ports[:4], ports[4:], strict=True)
    options = [option for part, port, grpc in parts for option in (f"-{part}.port={port}", f"-{part}.port.grpc={grpc}")]
    argv = [weed, "server", f"-dir={home}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3", *options]
    argv += [f"-s3.config={home}/s3.json", f"-s3.cert.file={tls.cert}", f"-s3.key.file={tls.key}", "-s3.port.iceberg=0"]
    argv += ["-master.volumeSizeLimitMB=1024", "-volume.max=50", "-master.telemetry=false"]
    with (home / "log").open("wb") as log, subprocess.Popen(argv, cwd=home, stdout=log, stderr=log) as process:
        try:
            until_s = time.monotonic() + _START_LIMIT_S
            while not _listens(ports[3]):
                assert time.monotonic() < until_s, (home / "log").read_text()[-2000:]
                time.sleep(0.1)
            shell = [weed, "shell", f"-master=127.0.0.1:{ports[0]}.{ports[4]}"]
            subprocess.run(shell, input=b"s3.bucket.create -name tested", capture_output=True, timeout=60, check=True)
            while not _stores(ports[2]):
                assert time.monotonic() < until_s, (home / "log").read_text()[-2000:]
                time.sleep(0.1)
            with delayed(ports[3], round_trip_s) if round_trip_s else nullcontext(ports[3]) as port:
                yield {"endpoint": f"localhost:{port}", "bucket": "tested", "uri_style": "path", "ca_file": str(tls.ca)}
        finally:
            process.kill()


def _listens(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def _stores(filer_port: int) -> bool:
    """The first write creates the bucket's volumes, which can take longer than a node's check of a repository waits."""
    with closing(http.client.HTTPConnection("127.0.0.1", filer_port, timeout=_START_LIMIT_S)) as filer:
        for method, body in (("PUT", bytes(1 << 16)), ("DELETE", None)):
            filer.request(method, "/buckets/tested/first", body)
            with filer.getresponse() as response:
                response.read()
                if response.status >= 300:
                    return False
    return True


@contextmanager
def delayed(port: int, round_trip_s: float) -> Iterator[int]:
    """Yield a port that forwards to `port` with this latency, and without a limit on bandwidth."""

    class Forwarder(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            time.sleep(round_trip_s)  # TCP's handshake
            with suppress(OSError), socket.create_connection(("127.0.0.1", port)) as upstream:
                back = threading.Thread(target=_forward, args=(upstream, self.request, round_trip_s / 2), daemon=True)
                back.start()
                _forward(self.request, upstream, round_trip_s / 2)
                back.join()

    class Server(socketserver.ThreadingTCPServer):
        daemon_threads, request_queue_size = True, 128

    with Server(("127.0.0.1", 0), Forwarder) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def _forward(source: socket.socket, target: socket.socket, delay_s: float) -> None:
    held = queue.SimpleQueue()

    def receive() -> None:
        with suppress(OSError):
            while data := source.recv(1 << 20):
                held.put((time.monotonic() + delay_s, data))
        held.put(None)

    threading.Thread(target=receive, daemon=True).start()
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for due_s, data in iter(held.get, None):
            time.sleep(max(0.0, due_s - time.monotonic()))
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
