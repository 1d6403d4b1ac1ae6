"""Who answers for an address on the wire: asked fifty times a second, and each answer is matched to its question."""

import select
import socket
import struct
import time
from threading import Event, Thread

from tests.harness.network import CLIENT, SUBNET

VIP, REPLICA_VIP = f"{SUBNET}.50", f"{SUBNET}.51"
ASK_S = 0.02
_ARP, _ASKER = 0x0806, socket.inet_aton(f"{SUBNET}.200")


def _open():
    wire = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)
    wire.bind(("eth0", _ARP))
    return wire


class Answers:
    """A context."""

    def __init__(self, network, hosts, address=VIP):
        self._names = {}
        for host in hosts:
            with network.at(host, _open) as wire:
                self._names[wire.getsockname()[4]] = host
        self._wire, self._address = network.at(CLIENT, _open), socket.inet_aton(address)
        self._over, self._thread = Event(), Thread(target=self._ask)
        self.rounds = []
        """when it was asked, by the wall clock, and the hosts that answered"""

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._over.set()
        self._thread.join()
        self._wire.close()

    def _ask(self):
        while not self._over.wait(ASK_S):
            # The asker's hardware address is the number of the question.
            question = struct.pack("!HHBBHBxI4s6x4s", 1, 0x0800, 6, 4, 1, 2, len(self.rounds), _ASKER, self._address)
            self.rounds.append((time.time(), set()))
            self._wire.sendto(question, ("eth0", _ARP, 0, 0, b"\xff" * 6))
            while select.select([self._wire], [], [], 0)[0]:
                kind, mac, address, number, asker = struct.unpack_from("!6xH6s4s2xI4s", self._wire.recv(64))
                if (kind, address, asker) == (2, self._address, _ASKER):
                    self.rounds[number][1].add(self._names[mac])

    @property
    def now(self):
        return self.rounds[-2][1] if len(self.rounds) > 1 else set()

    @property
    def most_at_once(self):
        return max(len(hosts) for _, hosts in self.rounds)

    def times_of(self, host):
        return [at_s for at_s, hosts in self.rounds if host in hosts]
