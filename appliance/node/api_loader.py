"""Start the HTTP API in parallel with the control loop, not before it.

A primary whose node process was restarted has only the remainder of its lease (R3). Importing the API would compete
with the first renewal for the interpreter, so that renewal gets a short head start.
"""

import gc
import math
import sys
from collections.abc import Callable
from pathlib import Path
from threading import Thread
from typing import TYPE_CHECKING

import appliance
from appliance.cluster.adoption.values import AdoptionPhase
from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.node.runtime.pinned_sources import PinnedSources
from appliance.status.audit import AuditRecord
from appliance.status.gateway import Gateway

if TYPE_CHECKING:
    from appliance.api.server import ApiServer

HEAD_START_S = 0.5


class ApiLoader:
    """Runs `make` in a thread to import and build the server. Calls `wake` once it is serving or has failed."""

    def __init__(self, make: Callable[[], "ApiServer"], wake: Callable[[], None]) -> None:
        self._make = make
        self._wake = wake
        self._server: ApiServer | None = None
        self._thread = Thread(target=self._begin, name="api start", daemon=True)
        self._due_s = math.inf
        self.problem = ""
        """why the server could not start; empty otherwise"""

    def start(self, now_s: float = 0.0, *, renewing: bool = False) -> None:
        """Start once. While `renewing`, leave that to a later call, for at most HEAD_START_S after the first one."""
        self._due_s = min(self._due_s, now_s + HEAD_START_S)
        if self._thread.ident is None and (not renewing or now_s >= self._due_s):
            self._thread.start()

    @property
    def serves(self) -> bool:
        return self._server is not None and self._server.alive

    @property
    def failure(self) -> str:
        """Why the server could not start, or that it has stopped; empty otherwise."""
        return self.problem or ("the HTTP API thread exited unexpectedly" if self.ended else "")

    @property
    def ended(self) -> bool:
        """Whether the server was started and has since stopped."""
        return self._server is not None and not self._server.alive

    def stop(self, limit_s: float) -> None:
        """Stop the server within twice `limit_s`, so that neither thread blocks the exit."""
        if self._thread.ident is not None:
            self._thread.join(limit_s)
        if self._server is not None:
            self._server.stop(limit_s)

    def _begin(self) -> None:
        gc.disable()  # a full collection over the new modules would stop all threads, including Raft's
        try:
            server = self._make()
            server.start()
            self._server = server
        except Exception as error:  # noqa: BLE001  top level of a thread; the node exits with this reason
            self.problem = str(error) or type(error).__name__
        finally:
            gc.freeze()
            gc.enable()
        self._wake()


def make_server(
    config: NodeConfig,
    gateway: Gateway,
    token: str,
    state: Callable[[], ClusterState],
    audit: Callable[[AuditRecord], None],
) -> "ApiServer":
    """Import and build the API. Keep the sources that are imported later, so that an upgrade mixes no versions."""
    sys.meta_path.insert(0, PinnedSources(Path(appliance.__file__).parent, skipped=("cli", "managers")))
    from appliance.api.http.auth import Admission
    from appliance.api.http.tls import Encryption
    from appliance.api.server import ApiServer

    http, tls, served = config.http, config.tls, config.server_tls
    encryption = None
    if http.tls and tls and served:
        encryption = Encryption(served.cert, served.key, tls.ca, asks_clients=http.client_certificates)
    admission = Admission(http.open, http.rate_limit, http.allowlist, http.allowlist_include_members)
    return ApiServer(
        gateway, http.listen, http.socket, token, encryption, admission, lambda: _may_listen(config, state()), audit
    )


def _may_listen(config: NodeConfig, state: ClusterState) -> bool | None:
    """Return None for the usual start. In an adoption, Patroni keeps the HTTP port until it is being released."""
    section = config.adopt
    if section is None or section.source != "patroni" or (state.initialised and state.adoption is None):
        return None
    return state.adoption is not None and state.adoption.phase is not AdoptionPhase.UNDONE
