"""Adapt the cluster state to the state machine interface of `raft/`: bytes in, verdicts out."""

from collections.abc import Callable

from appliance.cluster.apply import Applied, apply
from appliance.cluster.codec import THIS, Malformed, Newer, Version, decode_command, decode_state, encode_state
from appliance.cluster.commands import Command
from appliance.cluster.state import ClusterState
from raft import NewerVersionNeeded, Verdict


class ClusterMachine:
    """Pure and total: every node refuses a malformed log entry in the same way.

    An entry from a newer version is not refused. That version may apply it, so this one must stop before it
    (docs/decisions/0013).
    """

    def __init__(self, version: Version = THIS, judge: Callable[[ClusterState, Command], Applied] = apply) -> None:
        self._version = version
        self._judge = judge

    def initial(self) -> ClusterState:
        return ClusterState()

    def objection(self, state: ClusterState, command: bytes) -> str | None:
        """Check a command before it enters the log: not malformed, newer than this node or above the cluster format.

        It must not raise either: a version that has fixed that defect would apply the entry, and the others would not.
        """
        decoded = self._read(state, command)
        if isinstance(decoded, Verdict):
            return decoded.refused
        tried = self._judge(state, decoded)
        return None if tried.defect is None else tried.refused

    def apply(self, state: ClusterState, command: bytes) -> tuple[ClusterState, Verdict]:
        decoded = self._read(state, command)
        if isinstance(decoded, Verdict):
            return state, decoded
        applied = self._judge(state, decoded)
        return applied.state, Verdict(refused=applied.refused)

    def _read(self, state: ClusterState, command: bytes) -> Command | Verdict:
        """Return the decoded command, or a refusal if its encoding or format is invalid. Raises NewerVersionNeeded."""
        decoded = decode_command(command, self._version)
        if isinstance(decoded, Newer):
            raise NewerVersionNeeded(str(decoded))
        if isinstance(decoded, Malformed):
            return Verdict(refused=f"command.malformed: {decoded.reason}")
        name = type(decoded).__name__
        if (needed := self._version.format_of(name)) > state.format:
            return Verdict(refused=f"format.ahead: {name} needs format {needed}, but the cluster uses {state.format}")
        return decoded

    def dump(self, state: ClusterState) -> bytes:
        return encode_state(state)

    def load(self, dumped: bytes) -> ClusterState:
        state = decode_state(dumped, self._version)
        if isinstance(state, Newer):
            raise NewerVersionNeeded(str(state))
        return state
