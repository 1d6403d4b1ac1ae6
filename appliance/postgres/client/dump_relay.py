"""Let pg_dump read a schema without locking all of its tables, which could fill the server's lock table."""

import select
import socket
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Thread

from appliance.postgres.config.unix_socket import socket_file


@contextmanager
def without_locks(socket_dir: Path, port: int) -> Iterator[Path]:
    """Yield the directory of a socket on which a dump keeps its snapshot, but holds no lock beyond one statement.

    No option of pg_dump does that. Such a dump can fail if an object is dropped meanwhile.
    """

    def accept() -> None:
        with suppress(OSError):
            while True:
                Thread(target=_forward, args=(listener.accept()[0], socket_file(socket_dir, port)), daemon=True).start()

    with tempfile.TemporaryDirectory() as private, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(socket_file(Path(private), port)))
        listener.listen()
        Thread(target=accept, daemon=True).start()
        try:
            yield Path(private)
        finally:
            listener.shutdown(socket.SHUT_RDWR)


def _forward(client: socket.socket, server: Path) -> None:
    """See https://www.postgresql.org/docs/current/protocol-message-formats.html. The first message has no type."""
    with client, socket.socket(socket.AF_UNIX) as upstream, suppress(OSError):
        upstream.connect(str(server))
        head_bytes, prefix = 4, b""
        while True:
            if upstream in select.select([client, upstream], [], [])[0]:
                if not (answer := upstream.recv(1 << 16)):
                    return
                client.sendall(answer)
                continue
            if not (head := client.recv(head_bytes, socket.MSG_WAITALL)):
                return
            kind, body, head_bytes = head[:-4], client.recv(int.from_bytes(head[-4:]) - 4, socket.MSG_WAITALL), 5
            if kind == b"Q" and body.startswith(b"SET TRANSACTION ISOLATION"):
                body, prefix = body[:-1] + b"; SET lock_timeout = '30s'; SAVEPOINT dump\0", b"ROLLBACK TO dump;"
            elif kind == b"Q":
                body = prefix + (b"\0" if body.startswith(b"LOCK TABLE ") else body)
            upstream.sendall(kind + (len(body) + 4).to_bytes(4) + body)
