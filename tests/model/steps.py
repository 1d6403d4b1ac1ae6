"""What a step of the model is. Searches and traces select steps by these fields, and never by their text."""

from enum import Enum, auto
from typing import NamedTuple


class Kind(Enum):
    # Of a node process. The subject of the last three is its decision.
    READ_LOG = auto()
    RENEW = auto()
    REPORT = auto()
    ACT = auto()
    ACT_PARTLY = auto()
    ACT_LATE = auto()
    # Of PostgreSQL. The subject is the other member, or the version of the settings.
    WRITE = auto()
    POSTMASTER_RELOAD = auto()
    CHECKPOINTER_READ = auto()
    CHECKPOINTER_RELOAD = auto()
    SENDER_RELOAD = auto()
    SENDER_EXIT = auto()
    CONNECT = auto()
    RECEIVE = auto()
    FETCH = auto()
    RECEIVER_EXIT = auto()
    SHUTDOWN = auto()
    # Faults. The subject of a restart or a return is the state that the node has applied.
    DISCONNECT = auto()
    HOST_CRASH = auto()
    POSTGRES_CRASH = auto()
    EARLY_DEADLINE = auto()
    AGENT_RESTART = auto()
    DEATH = auto()
    RETURN = auto()
    REVERT = auto()
    LOSE_DATA = auto()
    LOSE_NOTES = auto()
    OLDER_COPY = auto()
    # Of no node. The subject is the command.
    PROPOSE = auto()
    PROPOSE_LATE = auto()
    APPLY_LATE = auto()
    DROP_LATE = auto()
    REQUEST = auto()
    LEASE_EXPIRY = auto()


class Step(NamedTuple):
    kind: Kind
    node: str = ""
    subject: object = None

    def __str__(self) -> str:
        return f"{self.node} {self.kind.name} {'' if self.subject is None else self.subject}".strip()
