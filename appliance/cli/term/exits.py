"""Exit codes, and the exception that ends a command with one of them."""

from collections.abc import Mapping, Sequence
from enum import IntEnum

from appliance.words import escaped


class Code(IntEnum):
    DONE = 0
    FAILED = 1
    USAGE = 2
    UNREACHABLE = 3
    REFUSED = 4
    UNKNOWN = 5
    NOT_ALLOWED = 6
    CHANGED = 7
    DEGRADED = 10
    CRITICAL = 11
    INTERRUPTED = 130


MEANINGS: Mapping[Code, str] = {
    Code.DONE: "Success.",
    Code.FAILED: "The command or operation was attempted and failed.",
    Code.USAGE: "The command line or an input file is invalid, or no cluster was found to connect to.",
    Code.UNREACHABLE: "No node is reachable, or the cluster has no quorum.",
    Code.REFUSED: "A check refused the request, or it was not confirmed. Nothing was changed.",
    Code.UNKNOWN: "The outcome is not known yet. Check `status` or `operations list` before you try again.",
    Code.NOT_ALLOWED: "Permission denied: a missing or insufficient token, or an inaccessible file or socket.",
    Code.CHANGED: "The primary or the configuration version is not the expected one. Check the cluster and try again.",
    Code.DEGRADED: "The cluster is degraded (`status --exit-code` and `doctor`).",
    Code.CRITICAL: "The cluster is in a critical state (`status --exit-code` and `doctor`).",
    Code.INTERRUPTED: "The command was interrupted with Ctrl-C. An operation that was already accepted continues.",
}
"""The text for each exit code in the man page and in docs/reference/cli.md."""


class CommandError(Exception):
    """An error that names the object, the problem and the fix. `lines` are printed after the one-line message."""

    def __init__(self, code: Code, message: str, lines: Sequence[str] = ()) -> None:
        super().__init__(escaped(message))
        self.code = code
        self.lines = tuple(lines)
