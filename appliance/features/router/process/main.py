"""The router's process: its start, its signals and its end."""

import encodings.idna  # noqa: F401  the directory's owner may be unable to import it
import fcntl
import json
import os
import resource
import select
import signal
import sys
import time
from pathlib import Path
from threading import Thread

from appliance.cluster.json_values import from_json
from appliance.features.router import token
from appliance.features.router.process import store
from appliance.features.router.process.endpoint import Endpoint
from appliance.features.router.process.follower import Follower
from appliance.features.router.process.store import Options, RouterError, log
from appliance.features.router.rules.routing import ENDPOINTS
from appliance.node.routing.control import PAUSE_TAKES_S
from appliance.node.routing.pgbouncer_version import version_of, why_untested
from appliance.node.runtime.systemd import notify

_STEP_S = 0.25
_FIRST_CONTACT_S = 10.0
_OLDEST = (1, 17)
_UNREACHABLE, _NOT_ALLOWED = 3, 6


def main(argument: str) -> None:
    options: Options = from_json(Options, json.loads(argument))
    try:
        _enter(Path(options.directory))
        _check_version(options.pgbouncer)
        _Router(options).run()
    except (RouterError, OSError) as error:
        sys.stderr.write(f"appliance: {error}\n")
        sys.exit(error.code if isinstance(error, RouterError) else 1)


def _enter(directory: Path) -> None:
    os.umask(0o077)
    directory.mkdir(parents=True, exist_ok=True)
    if os.geteuid() == 0:
        owner = directory.stat()
        os.setgroups([])
        os.setgid(owner.st_gid or owner.st_uid)
        os.setuid(owner.st_uid)
    os.chdir(directory)
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    try:
        fcntl.flock(os.open(directory, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise RouterError(f"another router uses {directory}; give each its own --dir") from None


def _check_version(program: str) -> None:
    if (version := version_of(program)) < _OLDEST:
        raise RouterError(f"{program} does not run, or is not PgBouncer 1.17 or later; name another with --pgbouncer")
    if untested := why_untested(version):
        log(f"warning: {untested}. Test a switchover under load before production")


class _Router:
    def __init__(self, options: Options) -> None:
        self._options, self._directory, self._signal = options, Path(options.directory), 0
        line = os.environ.pop(store.TOKEN_VARIABLE, "")
        stored = store.load(self._directory, token.decode(line) if line else None)
        self._alarm, self._began_s, self._is_ready = os.eventfd(0), time.monotonic(), False
        self._endpoints = [Endpoint(name, options, self._wake) for name in ENDPOINTS]
        self._follower = Follower(options, stored, self._endpoints, self._wake)
        self._saved, self._saver = stored, Thread()

    def _wake(self) -> None:
        os.eventfd_write(self._alarm, 1)

    def _on_signal(self, number: int, _frame: object) -> None:
        self._signal = number
        self._wake()

    def run(self) -> None:
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, self._on_signal)
        while not self._signal:
            self._follower.step()
            self._check()
            if self._is_ready and self._saved != self._follower.stored and not self._saver.is_alive():
                self._saver = Thread(target=self._save)  # a slow disk must not delay the clients
                self._saver.start()
            self._sleep()
        self._stop(keep=self._signal == signal.SIGHUP)
        if self._signal == signal.SIGHUP:
            signal.signal(signal.SIGHUP, signal.SIG_IGN)
            store.restart(self._options)

    def _sleep(self) -> None:
        notify("WATCHDOG=1")
        if select.select([self._alarm], [], [], _STEP_S)[0]:
            os.eventfd_read(self._alarm)

    def _save(self) -> None:
        try:
            store.save(self._directory, stored := self._follower.stored)
            self._saved, self._follower.problem = stored, ""
        except OSError as error:
            self._follower.problem = f"cannot save {store.FILE}: {error}"

    def _check(self) -> None:
        channels = self._follower.channels.values()
        if not all(each.thread.is_alive() for group in (channels, self._endpoints) for each in group):
            raise RouterError("a thread has exited; report its traceback as a bug")
        for refusal in (each.refusal for each in channels if each.refusal and each.refusal.revoked):
            if self._follower.stored.primary:  # a token that has never worked here leaves the running PgBouncers alone
                self._stop(keep=False)
                (self._directory / store.FILE).unlink(missing_ok=True)
            raise RouterError(refusal.reason, _NOT_ALLOWED)
        if not self._is_ready:
            self._check_start()

    def _check_start(self) -> None:
        channels, port = self._follower.channels.values(), self._options.port
        if all(endpoint.version for endpoint in self._endpoints):
            self._is_ready = True
            self._save()
            pooled = f"pooled writes on {port}, pooled reads on {port + 1}"
            log(f"ready on {self._options.host}: sessions on port {port + 2}, {pooled}")
            log("for a connection string, run `appliance dsn --via router --role session` on a member")
            notify("READY=1")
        elif problem := next((each.problem for each in self._endpoints if each.problem and not each.adopted), ""):
            self._stop(keep=any(each.adopted for each in self._endpoints))
            raise RouterError(problem)
        elif time.monotonic() - self._began_s > _FIRST_CONTACT_S and self._follower.stored.directory.verifiers is None:
            for refusal in filter(None, (each.refusal for each in channels)):
                raise RouterError(refusal.reason, _NOT_ALLOWED)
            found = (
                f"{each.member} at {each.place.raft}: {each.problem or 'no quorum or no data'}" for each in channels
            )
            hint = "if the CA or all members were replaced, run `appliance router invite --user ROLE`"
            raise RouterError(f"no member has sent the configuration: {'; '.join(found)}; {hint}", _UNREACHABLE)

    def _drain(self) -> list[Endpoint]:
        """Stop each PgBouncer after its last transaction, so that its clients can go to another router.

        Return the endpoints that still have a transaction after `drain_timeout`.
        """
        self._follower.prepare_stop()
        until_s = time.monotonic() + PAUSE_TAKES_S + self._follower.drain_timeout_s
        remaining = list(self._endpoints)
        while True:
            self._follower.step()
            for endpoint in list(filter(self._follower.may_stop, remaining)):
                endpoint.stop(keep=False)
                remaining.remove(endpoint)
            if not remaining or time.monotonic() > until_s:
                return remaining
            self._sleep()

    def _stop(self, *, keep: bool) -> None:
        remaining = self._endpoints if keep or not self._is_ready else self._drain()
        for endpoint in remaining:
            endpoint.stop(keep=keep)
        channels = () if keep else self._follower.channels.values()
        for channel in channels:
            channel.close()
        for thread in (self._saver, *(channel.thread for channel in channels if not channel.problem)):
            if thread.is_alive():
                thread.join(2)
