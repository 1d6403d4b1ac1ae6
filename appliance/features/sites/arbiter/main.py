"""Start the arbiter, and run it until a signal arrives."""

import os
import signal
import socket
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say
from appliance.config.errors import ConfigProblem
from appliance.features.link.server import LinkServer
from appliance.features.sites.arbiter.config import SAMPLE, ArbiterConfig, load
from appliance.features.sites.arbiter.service import Arbiter
from appliance.features.sites.arbiter.store import Store
from appliance.node.runtime.clock import wall_time
from appliance.node.runtime.log_writer import LogWriter
from appliance.node.runtime.systemd import notify
from appliance.words import escaped
from raft import address
from raft.errors import ReplicaError

_RETRY_S = 2.0


def run(path: Path, *, check: bool, sample: bool) -> None:
    if sample:
        say(sys.stdout, *SAMPLE.splitlines())
        return
    try:
        config = load(path)
    except ConfigProblem as problem:
        first, *others = (f"{path}: {line}" for line in problem.problems)
        raise CommandError(Code.USAGE, first, others) from None
    if check:
        say(sys.stdout, f"{path} is valid: arbiter {config.name} at {config.address}")
        return
    os.umask(0o077)
    writer = LogWriter(sys.stdout.fileno())
    try:
        _serve(config, writer)
    except (ValueError, ReplicaError) as error:
        raise CommandError(Code.FAILED, str(error)) from None
    finally:
        writer.close(0.5)


def _serve(config: ArbiterConfig, writer: LogWriter) -> None:
    def log(line: str) -> None:
        writer.put(f"{wall_time()} {config.name}: {escaped(line)}")

    stop, refusals, logged = threading.Event(), set[str](), set[str]()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stop.set())
    store = Store(config.state_dir, config.name)
    arbiter = Arbiter(config, store, log)

    def on_refused(why: str) -> None:
        if arbiter.linked:  # a site calls as soon as it has accepted the token
            refusals.add(f"refused a client: {why}")

    server = LinkServer(store.identity, arbiter.find, arbiter.handle, on_refused)
    with address.listener(config.listen or config.address) as listener:
        threading.Thread(target=_accept, args=(listener, server), name="accept", daemon=True).start()
        log(f"listening on {config.listen or config.address}")
        notify("READY=1")
        while not stop.is_set():
            problems = {*arbiter.accept_tokens(), *(refusals.pop() for _ in range(len(refusals)))}
            for problem in sorted(problems - logged)[:5]:
                log(problem)
            logged = problems
            stop.wait(_RETRY_S)


def _accept(listener: socket.socket, server: LinkServer) -> None:
    while listener.fileno() >= 0:
        with suppress(OSError, RuntimeError):  # out of descriptors or threads
            server.receive(listener.accept()[0])
            continue
        time.sleep(0.1)
