"""Run the API on TCP and on a unix socket: uvicorn with its own event loop in one thread.

The caller's thread binds the sockets, so a port in use raises an error there instead of only being logged.
"""

import asyncio
import errno
import os
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Thread

from starlette.types import ASGIApp
from uvicorn.config import Config
from uvicorn.server import Server

from appliance.api.http.audit import Recorder
from appliance.api.http.auth import Admission
from appliance.api.http.dispatcher import Dispatcher
from appliance.api.http.problem import problem, respond
from appliance.api.http.protocol import Connection
from appliance.api.http.tls import Encryption
from appliance.api.middleware import Middleware
from appliance.cluster.addresses import parse_address
from appliance.frozen import frozen
from appliance.status.gateway import Gateway

START_LIMIT_S = 10.0
_BACKLOG = 256
_TICK_S = 1.0
_PORT_RETRY_S = 0.02
_REMEDIES: dict[int | None, str] = {
    errno.EADDRINUSE: "stop the process that uses the port, or choose another port",
    errno.EADDRNOTAVAIL: "use an address of this host, or 0.0.0.0 for all addresses",
    errno.EACCES: "choose a port above 1023",
}


class ApiError(Exception):
    """The API cannot start. The message gives the address, the cause and the fix."""


@frozen
class _LatePort:
    """A TCP port that another program still uses, and that the API takes over as soon as it is free."""

    listen: str
    may_listen: Callable[[], bool | None]

    def bind(self) -> list[socket.socket]:
        with suppress(ApiError), ExitStack() as bound:
            wanted = _bind_tcp(self.listen) if self.may_listen() is not False else ()
            sockets = [bound.enter_context(s) for s in wanted]
            bound.pop_all()
            return sockets
        return []


class _Server(Server):
    """A server that is notified of shutdown. uvicorn's polling at 10 Hz is a sixth of an idle node's CPU use."""

    def __init__(self, config: Config, encryption: Encryption | None, late: "_LatePort | None") -> None:
        super().__init__(config)
        self._late = late
        self._encryption = encryption
        self._ending = asyncio.Event()
        self._loop: asyncio.AbstractEventLoop | None = None

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        """Start the sockets in two groups, because uvicorn applies TLS to all or none. The unix socket needs none."""
        assert sockets is not None
        encrypted = [s for s in sockets if s.family != socket.AF_UNIX] if self._encryption is not None else []
        await super().startup([s for s in sockets if s not in encrypted])
        if self._encryption is not None:
            await self._serve_tcp(encrypted)

    async def _serve_tcp(self, sockets: list[socket.socket]) -> None:
        self.config.ssl = self._encryption.context if self._encryption is not None else None
        earlier = self.servers
        await super().startup(sockets)
        self.servers = [*earlier, *self.servers]

    async def main_loop(self) -> None:
        self._loop = asyncio.get_running_loop()
        while not await self.on_tick(0):  # 0 refreshes the Date header
            with suppress(TimeoutError):
                await asyncio.wait_for(self._ending.wait(), _TICK_S if self._late is None else _PORT_RETRY_S)
            if self._late is not None and (sockets := self._late.bind()):
                self._late = None
                await self._serve_tcp(sockets)
            if self._encryption is not None:
                self._encryption.renew()

    def end(self) -> None:
        """Request shutdown. Safe to call from any thread."""
        self.should_exit = True
        if self._loop is not None:
            with suppress(RuntimeError):  # the event loop is already closed
                self._loop.call_soon_threadsafe(self._ending.set)


class ApiServer:
    def __init__(
        self,
        gateway: Gateway,
        listen: str,
        socket_path: Path | None,
        token: str,
        encryption: Encryption | None = None,
        admission: Admission | None = None,
        may_listen: Callable[[], bool | None] = lambda: None,
        record: Recorder = lambda _: None,
    ) -> None:
        """Unless `may_listen` returns None, the TCP port is bound later: when it is free and the result is True."""
        self._late = None if may_listen() is None else _LatePort(listen, may_listen)
        self._encryption = encryption
        self._listen = listen
        self._socket_path = socket_path
        self._dispatcher = Dispatcher(gateway)
        self._middleware = Middleware(
            self._dispatcher, _application(self._dispatcher), token, admission or Admission(), record
        )
        self._server: _Server | None = None
        self._thread: Thread | None = None
        self.addresses: tuple[tuple[str, int], ...] = ()
        """the TCP addresses once started, with the actual port if port 0 was requested"""

    @property
    def alive(self) -> bool:
        """Return False once the thread has ended, for any reason."""
        return self._thread is not None and self._thread.is_alive()

    def start(self) -> None:
        """Bind the sockets and serve in a thread. On failure, clean up and raise ApiError."""
        assert self._thread is None, "started twice"
        with ExitStack() as bound:
            listeners = [bound.enter_context(s) for s in self._bind(bound)]
            self.addresses = tuple(s.getsockname()[:2] for s in listeners if s.family != socket.AF_UNIX)
            self._server = server = _Server(_configuration(self._middleware), self._encryption, self._late)
            self._thread = Thread(target=_serve, args=(server, listeners), name="api", daemon=True)
            self._thread.start()
            self._wait_until_started(server, self._thread)
            # They belong to uvicorn now, which closes them when it ends.
            bound.pop_all()

    def _wait_until_started(self, server: _Server, thread: Thread) -> None:
        deadline_s = time.monotonic() + START_LIMIT_S
        while not server.started:
            if not thread.is_alive() or time.monotonic() > deadline_s:
                server.should_exit = True
                raise ApiError(
                    f"http.listen: {self._listen}: the API did not start within {START_LIMIT_S:g} s; see the log"
                )
            time.sleep(0.005)

    def stop(self, limit_s: float) -> None:
        """Stop accepting connections and close the open ones. Returns within `limit_s`, so it never blocks an exit."""
        if self._server is None or self._thread is None:
            return
        self._dispatcher.close()
        self._server.end()
        self._thread.join(limit_s)
        if self._thread.is_alive():
            self._server.force_exit = True
        if self._socket_path is not None:
            self._socket_path.unlink(missing_ok=True)

    def _bind(self, undo: ExitStack) -> Iterator[socket.socket]:
        if self._late is None:
            yield from _bind_tcp(self._listen)
        if self._socket_path is not None:
            yield _bind_unix(self._socket_path)
            undo.callback(self._socket_path.unlink, missing_ok=True)


def _application(dispatcher: Dispatcher) -> ASGIApp:
    """Build `/api/v1`. A damaged installation of FastAPI must not stop the health checks, or the node."""
    try:
        from appliance.api.app import create

        return create(dispatcher)
    except Exception as error:  # noqa: BLE001  a damaged or mismatched package can raise anything on import
        hint = "restart the node process; if that does not help, reinstall pg-appliance"
        return respond(problem(503, "api.unavailable", f"cannot load the API: {error}", hint=hint))


def _configuration(middleware: Middleware) -> Config:
    return Config(
        middleware,
        loop="asyncio",
        http=Connection,
        ws="none",
        lifespan="off",
        interface="asgi3",
        log_config=None,
        # At lower levels, uvicorn logs every port scan.
        log_level="error",
        access_log=False,
        server_header=False,
        proxy_headers=False,
        backlog=_BACKLOG,
        timeout_graceful_shutdown=1,
    )


def _serve(server: Server, listeners: list[socket.socket]) -> None:
    asyncio.run(server.serve(sockets=listeners))


def _bind_tcp(listen: str) -> Iterator[socket.socket]:
    """Bind one socket for each address that the host name resolves to. `[::]` accepts IPv4 too."""
    address = parse_address(listen)
    if address is None:
        raise ApiError(f"http.listen: {listen!r} is not host:port; use a value such as 0.0.0.0:8008")
    try:
        found = socket.getaddrinfo(*address, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except OSError as error:
        raise ApiError(f"http.listen: {listen}: {error.strerror}; use an address of this host") from None
    for family, where in dict.fromkeys((family, where) for family, _, _, _, where in found):
        yield _listen(family, where, listen)


def _listen(family: int, where: object, listen: str) -> socket.socket:
    # asyncio disables Nagle's algorithm only if the protocol is given explicitly. Otherwise each response
    # on a keep-alive connection waits 40 ms for the client's delayed ACK.
    bound = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        bound.bind(where)  # type: ignore[arg-type]  # as getaddrinfo gave it
        bound.listen(_BACKLOG)
    except OSError as error:
        bound.close()
        remedy = _REMEDIES.get(error.errno, "choose another address")
        raise ApiError(f"http.listen: {listen}: {error.strerror}; {remedy}") from None
    return bound


def _bind_unix(path: Path) -> socket.socket:
    """Bind the unix socket. Its file mode is only a first barrier, because every client's uid is checked."""
    bound = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        _remove_stale_socket(path)
        bound.bind(os.fspath(path))
        path.chmod(0o660)
        bound.listen(_BACKLOG)
    except OSError as error:
        bound.close()
        reason = error.strerror or str(error)
        raise ApiError(
            f"http.socket: {path}: {reason}; use a short path in a directory that this user can write to"
        ) from None
    except ApiError:
        bound.close()
        raise
    return bound


def _remove_stale_socket(path: Path) -> None:
    """Remove a stale socket that a killed process left behind, but no other file."""
    if not os.path.lexists(path):
        return
    if not path.is_socket():
        raise ApiError(f"http.socket: {path}: the path exists and is not a socket; choose another path")
    if _is_in_use(path):
        raise ApiError(
            f"http.socket: {path}: another node process is listening on it; stop that process, or choose another path"
        )
    path.unlink(missing_ok=True)


def _is_in_use(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(1.0)
        with suppress(FileNotFoundError, ConnectionRefusedError):
            probe.connect(os.fspath(path))
            return True
    return False
