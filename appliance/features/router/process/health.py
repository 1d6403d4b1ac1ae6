"""The health check of the router's image: exit with code 0 if the PgBouncer of each port answers.

It does not ask for a primary: restarting the router during a failover would disconnect the waiting clients.
"""

import sys
from contextlib import closing
from pathlib import Path

from appliance.features.router.rules.routing import ENDPOINTS
from appliance.node.routing.console import Console
from appliance.postgres.util.errors import PostgresError


def problem(directory: Path) -> str:
    """Return why the PgBouncer in this directory does not answer; empty if it does."""
    reason = "it has not started"
    # A container that was killed leaves its socket behind, and the next one may use another port.
    for socket in directory.glob(".s.PGSQL.*[0-9]"):
        try:
            with closing(Console(directory, int(socket.suffix[1:]))) as console:
                console.run("SHOW VERSION")
        except PostgresError as error:
            reason = str(error)
        else:
            return ""
    return reason


def main(directory: Path) -> int:
    problems = {name: reason for name in ENDPOINTS if (reason := problem(directory / name))}
    for name, reason in problems.items():
        sys.stdout.write(f"PgBouncer for {name}: {reason}\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
