"""The end of the read lease, in memory that the guard shares with PostgreSQL's commit wait module (safety.md R9a)."""

import math
import mmap
import os
import struct
from contextlib import suppress

from appliance.guard.deadline import Deadline
from appliance.guard.linux import Program

VARIABLE = "APPLIANCE_READ_LEASE_FD"
_SIZE_BYTES = struct.calcsize("d")


class SharedReadLease:
    """One aligned double, so that no reader sees half a write. No file holds it, so no disk can delay it."""

    def __init__(self) -> None:
        self._descriptor: int | None = None
        self._memory = memoryview(bytearray(_SIZE_BYTES)).cast("d")
        with suppress(OSError):  # PostgreSQL then runs without it, and the node reports that
            descriptor = os.memfd_create("pg-appliance read lease", 0)  # without close-on-exec
            os.ftruncate(descriptor, _SIZE_BYTES)
            self._memory = memoryview(mmap.mmap(descriptor, _SIZE_BYTES)).cast("d")
            self._descriptor = descriptor

    def follow(self, deadline: Deadline | None) -> None:
        self._memory[0] = math.inf if deadline is None or deadline.reads_until_s is None else deadline.reads_until_s

    def passed_to(self, program: Program) -> Program:
        if self._descriptor is None:
            return program
        return program._replace(env={**program.env, VARIABLE: str(self._descriptor)})
