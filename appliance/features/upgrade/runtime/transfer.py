"""Send the bundle over the Raft port. It holds password verifiers, so it goes neither into the log nor over HTTP."""

import time
from base64 import b64decode
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from appliance.cluster.upgrade.values import Bundle
from appliance.features.link.client import Watcher
from appliance.features.link.messages import AskBundlePiece, BundlePiece, LinkError
from appliance.features.link.wire import Connection
from appliance.features.upgrade.rules.messages import AskBundle
from appliance.node.features.transfer import PIECE_LIMIT_S, receive
from appliance.node.runtime.cluster_access import ClusterAccess, Unanswered
from appliance.postgres.util.errors import PostgresError

_OUTAGE_LIMIT_S = 600.0


def fetch(
    cluster: ClusterAccess,
    sources: Sequence[str],
    bundle: Bundle,
    file: Path,
    continues: Callable[[str], bool],
    site: Watcher | None = None,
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
    if site is not None:
        if not (problem := _from_site(site, bundle, file, continues)):
            return
        problems.append(f"{site.card.cluster}: {problem}")
    file.unlink(missing_ok=True)
    raise PostgresError(f"cannot fetch the bundle: {'; '.join(problems)}")


def _from_site(site: Watcher, bundle: Bundle, file: Path, continues: Callable[[str], bool]) -> str:
    """Outlast an outage of the link, because the alternative is a copy of all data. Return the problem."""

    def piece_at(connection: Connection, offset: int) -> bytes:
        wanted = continues(f"fetching the catalogs from site {site.card.cluster}")
        return b64decode(connection.ask(AskBundlePiece(offset), BundlePiece, PIECE_LIMIT_S).base64) if wanted else b""

    left, problem = deque(name for name, each in site.card.members.items() if each.postgres), "it has no member"
    until_s = time.monotonic() + _OUTAGE_LIMIT_S
    while left and problem and time.monotonic() < until_s and continues(f"waiting for site {site.card.cluster}"):
        try:
            with site.connect(left[0]) as connection:
                problem = receive(partial(piece_at, connection), file, bundle.size_bytes, bundle.sha256)
            left.popleft()
        except LinkError as error:
            problem = str(error)
            left.rotate()
            time.sleep(1.0)
    return problem
