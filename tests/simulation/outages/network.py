"""Packet loss as a program sees it through TCP: nothing is missing, but one connection stalls while others go on.

A lost packet is sent again after 0.2 s, and that time doubles until a copy and its acknowledgment both arrive
(RFC 6298, with the minimum of Linux).
"""

from collections import Counter

from raft.net.connection import PING_S, SILENCE_S
from tests.simulation.cluster.replica import Answer, Ask
from tests.simulation.raft import network as core

RETRANSMIT_S = 0.2
RECONNECT_S = 0.5
PING_PACKETS = 7


class Network(core.Network):
    def __init__(self, *parts):
        super().__init__(*parts)
        self.loss = {}
        """by host: the share of its packets that is lost, in each direction"""
        self._stalled_until_s = Counter()
        self._retransmitted = Counter()
        self._ping()

    def retransmitted(self, begin, end):
        return self._retransmitted[begin, end]

    def stall_s(self, begin, end, stream):
        """Return how long data that is sent now waits for retransmissions, also for those of earlier data."""
        now_s = self._schedule.now_s
        key = (begin, end, stream)
        share = self._share(begin, end)
        if share and self._stalled_until_s[key] <= now_s:
            stall_s = 0.0
            lost = self._random.random() < share
            while lost and stall_s < SILENCE_S:
                stall_s = 2 * stall_s + RETRANSMIT_S
                if stream in {"raft", Ask}:
                    self._schedule.after(stall_s, self._retransmitted.update, [(begin, end)])
                lost = self._random.random() > (1 - share) ** 2
            self._stalled_until_s[key] = now_s + stall_s + (RECONNECT_S if stall_s >= SILENCE_S else 0.0)
        return max(0.0, self._stalled_until_s[key] - now_s)

    def send(self, process, target, frames):
        """Keep requests and their answers apart from Raft's messages, as the transport does."""
        stream = type(frames[0])
        if stream not in {Ask, Answer} or not self._share(process.name, target):
            super().send(process, target, frames)
            return
        delay_s = self.stall_s(process.name, target, stream) + super()._delay_s(process.name, target)
        self._schedule.after(delay_s, self._deliver, self._connections[process.name, target], frames)

    def _deliver(self, connection, frames):
        if connection.up and not self._stalls(connection):
            self._hand_over(connection, frames)

    def _delay_s(self, begin, end):
        return super()._delay_s(begin, end) + self.stall_s(begin, end, "raft")

    def _share(self, begin, end):
        return max(self.loss.get(begin, 0.0), self.loss.get(end, 0.0))

    def _ping(self):
        """Count the lost packets of the padded pings. The packets that follow reveal such a loss without a timeout."""
        self._schedule.after(PING_S, self._ping)
        for begin, end in self._connections if self.loss else ():
            share = self._share(begin, end)
            for stream in ("raft", Ask):
                if self._stalled_until_s[begin, end, stream] <= self._schedule.now_s:
                    self._retransmitted[begin, end] += sum(self._random.random() < share for _ in range(PING_PACKETS))
