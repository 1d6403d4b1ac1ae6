"""Send the bundle over the Raft port. It holds password verifiers, so it goes neither into the log nor over HTTP."""

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from appliance.cluster.upgrade.values import Bundle
from appliance.features.upgrade.rules.messages import AskBundle
from appliance.node.features.transfer import PIECE_LIMIT_S, receive
from appliance.node.runtime.cluster_access import ClusterAccess, Unanswered
from appliance.postgres.util.errors import PostgresError


def fetch(
    cluster: ClusterAccess, sources: Sequence[str], bundle: Bundle, file: Path, continues: Callable[[str], bool]
) -> None:
    """Store the first intact copy that a source has. Raise PostgresError if there is none."""

    def piece_at(source: str, offset: int) -> bytes | Unanswered:
        wanted = continues(f"fetching the catalogs from {source}")
        return cluster.fetch(source, AskBundle(offset), PIECE_LIMIT_S) if wanted else b""

    problems = []
    for source in sources:
        if not (problem := receive(partial(piece_at, source), file, bundle.size_bytes, bundle.sha256)):
            return
        problems.append(f"{source}: {problem}")
    file.unlink(missing_ok=True)
    raise PostgresError(f"cannot fetch the bundle: {'; '.join(problems)}")
