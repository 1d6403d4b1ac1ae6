"""PgBouncer's list of users."""

from collections.abc import Mapping
from pathlib import Path

from appliance.cluster.pg_syntax import quoted
from appliance.postgres.util.files import read_text

_NO_PASSWORD = f"SCRAM-SHA-256$4096:{'A' * 22}==${'A' * 43}=:{'A' * 43}="
_REMOVED_KEPT = 1000


def auth_file(verifiers: Mapping[str, str], present: Path) -> str:
    """Return the next contents. A removed role gets a verifier that no password matches.

    PgBouncer 1.26 keeps accepting the cached verifier of a user that is merely missing from the file.
    """
    users = {quoted(name): verifier for name, verifier in verifiers.items()}
    earlier = (line.rpartition(" ")[0] for line in (read_text(present) or "").split("\n") if line.endswith('"'))
    removed = [name for name in earlier if name and name not in users][:_REMOVED_KEPT]
    users |= dict.fromkeys(removed, _NO_PASSWORD)
    return "".join(f"{name} {quoted(verifier)}\n" for name, verifier in users.items())
