"""Patroni, through its configuration file and its REST API. Its DCS is never contacted."""

import base64
import json
import os
import ssl
import sys
from collections.abc import Collection, Mapping
from contextlib import closing
from functools import partial
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psutil

from appliance.background import watched
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say
from appliance.cluster.addresses import join_address
from appliance.cluster.config import merged
from appliance.config.parsers import WILDCARDS
from appliance.features.adopt.managers import host, patroni_config, patroni_files, patroni_process
from appliance.features.adopt.managers.host import Record
from appliance.features.adopt.managers.patroni_config import Settings, is_true, section
from appliance.features.adopt.managers.patroni_process import Running, address_of
from appliance.features.adopt.managers.plain import Described, Plain, Return, start_daemon
from appliance.features.adopt.server import Server
from appliance.input import InputError, read_json
from appliance.postgres.config.originals import Originals
from appliance.postgres.datadir.directory import postmaster_pid, processes_in
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.stall import Stall

_ASK_LIMIT_S = 5.0
_STALL_S = 170.0
_NOT_RUNNING = "Patroni is not running, so its environment variables are unknown; start it, and plan again"


class Patroni(Plain):
    accepts_new_roles = True
    accepts_clone = True

    def __init__(self, file: Path, planned: Settings | None = None) -> None:
        """`planned` has what node.yml knows, under Patroni's keys. It replaces a stopped Patroni's variables."""
        self._file = file
        in_file = patroni_files.read(host.existing(file), {})
        self._local: Settings = patroni_files.patched(planned or {}, in_file)
        self._planned_dir = Path(section(planned, "postgresql")["data_dir"]) if planned else None
        self._running: Running | None = None
        pid = self._listener()
        if pid is None and not planned and not host.existing(file):
            raise CommandError(Code.USAGE, f"--patroni: {file} does not exist")
        address = address_of(self._local)
        if address is None:
            message = f"{file}: restapi.listen is not host:port, and no running Patroni uses this configuration"
            raise CommandError(Code.USAGE, message)
        self._address = address
        data_dir = self._planned_dir or Path(str(section(self._local, "postgresql").get("data_dir", "")))
        if not data_dir.is_absolute() and pid is None:
            raise CommandError(Code.USAGE, f"{file}: postgresql.data_dir is not absolute, and Patroni is not running")
        super().__init__(data_dir if data_dir.is_absolute() else Path(psutil.Process(pid).cwd()) / data_dir)

    @property
    def _url(self) -> str:
        name, port = address_of(self._local) or self._address  # a Patroni that has started since may have another
        scheme = "https" if section(self._local, "restapi").get("certfile") else "http"
        advertised = section(self._local, "restapi").get("connect_address")
        return f"{scheme}://{advertised or join_address('localhost' if name in WILDCARDS else name, port)}"

    def _listener(self) -> int | None:
        """Return Patroni's process, and take over the settings that it runs with."""
        self._running = patroni_process.find(self._file, address_of(self._local), self._planned_dir)
        if self._running is None:
            return None
        self._local = self._running.settings
        return self._running.pid

    def _own_status(self) -> Any:
        """Ask a Patroni that may just have started. Its variables can hold its login and turn on TLS."""
        pid = self._listener()
        status = self._ask("/patroni")
        if pid is None and status is not None:  # it began to listen between the two
            self._listener()
        return status

    def _ask(self, path: str, body: object = None, *, method: str = "GET", url: str = "") -> Any:
        """Return the response, or None if a GET was not answered by Patroni. A failed change raises CommandError."""
        if method == "GET" and path != "/patroni" and self._ask("/patroni", url=url) is None:
            return None
        place, control, api = urlsplit(url or self._url), section(self._local, "ctl"), section(self._local, "restapi")
        login = section(control, "authentication") or section(api, "authentication")
        secret = base64.b64encode(f"{login.get('username')}:{login.get('password')}".encode()).decode()
        headers = {"content-type": "application/json"}
        if login and method != "GET":  # Patroni needs no login to read, and a node would reject this one
            headers["authorization"] = f"Basic {secret}"
        limit_s = _ASK_LIMIT_S if method == "GET" else None if path == "/restart" else _STALL_S
        try:
            with closing(self._connection(place.scheme, place.netloc, limit_s)) as connection:
                connection.request(method, path, None if body is None else json.dumps(body), headers)
                response = connection.getresponse()
                text = response.read()
            if method == "GET":
                found = read_json(text) if response.status in {200, 503} else None
                return None if path == "/patroni" and not _is_patroni(found) else found
            problem = f"HTTP {response.status} {text.decode(errors='replace')[:200]}" if response.status >= 300 else ""
        except (OSError, HTTPException, InputError) as error:
            problem = str(error)
        if problem and method != "GET":
            raise CommandError(Code.FAILED, f"Patroni at {place.netloc}: {method} {path} failed: {problem}")
        return None

    def _connection(self, scheme: str, address: str, limit_s: float | None) -> HTTPConnection:
        if scheme != "https":
            return HTTPConnection(address, timeout=limit_s)
        control = section(self._local, "ctl")
        context = ssl.create_default_context(
            cafile=control.get("cacert") or section(self._local, "restapi").get("cafile")
        )
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 sets it, and Patroni may run on an older one
        if is_true(control.get("insecure")):
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        if control.get("certfile"):
            context.load_cert_chain(control["certfile"], control.get("keyfile"), control.get("keyfile_password"))
        return HTTPSConnection(address, timeout=limit_s, context=context)

    def _members(self) -> dict[str, Mapping[str, Any]]:
        return {member["name"]: member for member in (self._ask("/cluster") or {}).get("members", ())}

    def _dynamic(self) -> Settings:
        dynamic = self._ask("/config")
        if dynamic is None:
            with host.as_owner(self.data_dir):
                dynamic = patroni_files.read(self.data_dir / "patroni.dynamic.json", {})
        if not isinstance(dynamic, Mapping):
            raise CommandError(
                Code.FAILED, f"Patroni at {self._url} returned no configuration; check that it is healthy"
            )
        if dynamic.get("standby_cluster") or self._local.get("citus"):
            what = "a Citus group" if self._local.get("citus") else "a standby cluster"
            raise CommandError(Code.REFUSED, f"this is {what}, which cannot be adopted (adopt.server)")
        return dynamic

    def describe(self, server: Server) -> Described:
        dynamic = self._dynamic()
        site = str(self._local.get("site") or "")
        sites = {site, *(str(member.get("site") or "") for member in self._members().values())} - {""}
        document, not_kept = patroni_config.document(dynamic, sites)
        if by_role := section(document, "postgresql"):
            document["postgresql"] = {**by_role, **patroni_config.overridden(self._local, dynamic, by_role)}
        if document["synchronous_mode"] == "off":  # synchronous_standby_names is then the operator's own
            document |= {"synchronous_mode": "off", **super().describe(server).document}
        version = str(section(self._ask("/patroni") or {}, "patroni").get("version", ""))
        with host.as_owner(self.data_dir):
            device = str(section(self._local, "watchdog").get("device", "/dev/watchdog"))
            has_watchdog = os.access(device, os.W_OK, effective_ids=True)
        node, more = patroni_config.node_settings(self._local, dynamic, version, has_watchdog=has_watchdog)
        if site and "zones" in document:
            node = merged(node, {"tags": {"zone": site}})
        hosts = {name: str(member["host"]) for name, member in self._members().items() if member.get("host")}
        name, scope = (str(self._local.get(key, "")) for key in ("name", "scope"))
        name = name or str(section(self._local, "postgresql").get("name", ""))  # Patroni's older place for it
        variables = self._running.variables if self._running else {}
        more |= dict.fromkeys(patroni_files.unknown_variables(variables), "this variable of Patroni is not known")
        if self._running is None:
            more["PATRONI_*"] = _NOT_RUNNING
        return Described(name, scope, hosts, node, document, not_kept | more, variables)

    def check(self, members: Collection[str]) -> None:
        self._dynamic()
        cluster = self._ask("/cluster") or {}
        listed = {member["name"]: member for member in cluster.get("members", ())}
        if missing := sorted(listed.keys() - set(members)):
            message = (
                f"Patroni's member {missing[0]} has no node; run `appliance adopt plan` there, or stop its Patroni"
            )
            raise CommandError(Code.REFUSED, f"{message} (adopt.server)")
        if "scheduled_switchover" in cluster or any("scheduled_restart" in member for member in listed.values()):
            message = "Patroni has a scheduled switchover or restart; cancel it with `patronictl flush`"
            raise CommandError(Code.REFUSED, f"{message} (adopt.pending)")

    def pause(self, record: Record, released: Collection[str]) -> None:
        """Without a pause, stopping Patroni would stop PostgreSQL."""
        own = self._ask("/patroni")
        if record.daemon and (own is None or own.get("pause")):  # an earlier attempt has begun to stop it
            return
        if own is None:
            if self._listener() is not None or not released:
                raise CommandError(Code.FAILED, f"Patroni does not answer at {self._url}; start it, and try again")
            return
        if not self._dynamic().get("pause"):
            record.paused = True
            record.store()
            self._ask("/config", {"pause": True}, method="PATCH")
        urls = {name: member["api_url"] for name, member in self._members().items() if name not in released}
        for name, url in {**urls, str(self._local.get("name")): self._url}.items():
            host.wait_for(partial(self._is_paused, url), f"Patroni on {name} to pause")

    def _is_paused(self, url: str) -> bool:
        return bool((self._ask("/patroni", url=url) or {}).get("pause"))

    def resume(self) -> None:
        self._ask("/config", {"pause": None}, method="PATCH")

    def release(self, record: Record, config_file: Path) -> None:
        pid = self._listener()
        if host.existing(self._file):  # Patroni can run on its variables alone
            record.retire(self._file)
        host.stop_daemon(record, pid, "patroni")
        super().release(record, config_file)

    def take_back(self, record: Record, originals: Originals, binaries: Binaries, how: Return) -> None:
        """Start Patroni, still paused. The primary restarts last: until then it serves both kinds of standby."""
        primary = how.member == how.primary
        if self._ask("/patroni") is None:
            if not primary:  # Patroni would keep a running standby's command line in place of its own settings
                self.stop_if_guarded(binaries)
            needs_clone = not primary and not host.has_data(self.data_dir)
            with host.as_owner(self.data_dir):
                if not needs_clone:  # Patroni clones only into an empty directory
                    originals.restore()
                if not primary:
                    originals.remove_authentication()
            record.reverse()
            if primary and postmaster_pid(self.data_dir) is None:
                self.start(record, originals, binaries)
            start_daemon(record, "Patroni")
        own = host.wait_for(self._own_status, "Patroni to start")
        host.wait_for(lambda: self._leads(how.primary), f"Patroni on {how.primary} to take the leader lock")
        if postmaster_pid(self.data_dir) is None and self._dynamic().get("pause"):
            self._restart(self._url)
        members = self._members()
        waiting = [
            n for n in how.members if n not in members or self._ask("/patroni", url=members[n]["api_url"]) is None
        ]
        if waiting and (own.get("pause") or self._dynamic().get("pause")):
            say(sys.stderr, f"  Patroni stays paused until `appliance adopt undo` has run on {', '.join(waiting)}")
        elif self._dynamic().get("pause"):
            if how.restarted:
                self._restart(members[how.primary]["api_url"])
            self.resume()
            say(sys.stderr, "  resumed Patroni")

    def _leads(self, name: str) -> bool:
        members = self._members()
        return members.get(name, {}).get("role") == "leader" and str(self._local.get("name")) in members

    def _restart(self, url: str) -> None:
        """Wait while the server progresses. Of another host's server, only the state in Patroni is known."""

        def restarts() -> bool:
            return (self._ask("/patroni", url=url) or {}).get("state") in {"restarting", "stopping", "starting"}

        def check() -> None:
            if not stall.progresses():
                raise CommandError(Code.FAILED, f"Patroni at {url}: the restart has made {stall.problem}; see its log")

        if urlsplit(url).netloc == urlsplit(self._url).netloc:
            stall = Stall(partial(processes_in, self.data_dir), limit_s=_STALL_S)
        else:
            stall = Stall(waits=restarts, limit_s=_STALL_S)
        watched(partial(self._ask, "/restart", {}, method="POST", url=url), check, stall.poll_s)


def _is_patroni(status: object) -> bool:
    """A node takes over Patroni's port and serves the same routes, but names its implementation."""
    about = status.get("patroni") if isinstance(status, Mapping) else None
    return isinstance(about, Mapping) and "implementation" not in about
