"""Delay packets in user space, because not every kernel has netem: `python -m tests.harness.latency SECONDS FD ...`.

Each descriptor is a netfilter netlink socket of one test host. The process accepts the packets of that host's queue
after the delay, and exits when its standard input is closed. The layouts are in linux/netfilter/nfnetlink_queue.h.
"""

import select
import socket
import struct
import sys
import time
from collections import deque

QUEUE = 7
_NETLINK_NETFILTER = 12
_PACKET, _CONFIG, _VERDICT_BATCH = (3 << 8 | kind for kind in (0, 2, 3))
_COMMAND, _PARAMETERS, _LENGTH, _PACKET_HEADER, _VERDICT_HEADER = 1, 2, 3, 1, 2
_BIND = _COPY_METADATA = _ACCEPT = _REQUEST = 1
_SO_RCVBUFFORCE = 33


def open_queue() -> socket.socket:
    """Bind the queue in the calling thread's network namespace."""
    queue = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
    queue.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 32 << 20)
    _send(queue, _CONFIG, _COMMAND, struct.pack("!BxH", _BIND, 0))
    _send(queue, _CONFIG, _PARAMETERS, struct.pack("!IB", 0, _COPY_METADATA))
    _send(queue, _CONFIG, _LENGTH, struct.pack("!I", 1 << 16))
    return queue


def _send(queue: socket.socket, kind: int, attribute: int, value: bytes) -> None:
    body = struct.pack("!xxH", QUEUE) + struct.pack("=HH", 4 + len(value), attribute) + value + bytes(-len(value) % 4)
    queue.send(struct.pack("=IHH8x", 16 + len(body), kind, _REQUEST) + body)


def _packet_id(message: bytes) -> bytes | None:
    """The kernel sends one packet in each datagram, with its ID in the first attribute."""
    (kind,), (attribute,) = struct.unpack_from("=H", message, 4), struct.unpack_from("=H", message, 22)
    return message[24:28] if (kind, attribute) == (_PACKET, _PACKET_HEADER) else None


def main(delay_s: float, queues: list[socket.socket]) -> None:
    held = deque[tuple[float, socket.socket, bytes]]()
    while True:
        wait_s = max(0.0, held[0][0] - time.monotonic()) if held else None
        for source in select.select([sys.stdin, *queues], [], [], wait_s)[0]:
            if source is sys.stdin:
                return
            if (packet := _packet_id(source.recv(4096))) is not None:
                held.append((time.monotonic() + delay_s, source, packet))
        while held and held[0][0] <= time.monotonic():
            _, queue, packet = held.popleft()
            _send(queue, _VERDICT_BATCH, _VERDICT_HEADER, struct.pack("!I", _ACCEPT) + packet)


if __name__ == "__main__":
    main(float(sys.argv[1]), [socket.socket(fileno=int(descriptor)) for descriptor in sys.argv[2:]])
