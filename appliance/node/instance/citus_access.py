"""The settings by which the members of all groups log in to each other with their certificates (R27)."""

import json
import re
import socket
from collections.abc import Iterator, Mapping
from contextlib import suppress
from ipaddress import ip_address

from appliance.cluster.addresses import split_address
from appliance.cluster.citus.groups import awaits_cleanup, digest, linked_epochs, trusted
from appliance.cluster.citus.policy import CitusPolicy
from appliance.cluster.citus.values import Trusted
from appliance.cluster.joint.values import DRAINED
from appliance.cluster.json_values import from_json
from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.frozen import replace
from appliance.node.tls.certificates import readable_cas
from appliance.postgres.client.conninfo import keywords
from appliance.postgres.config.settings import CA_BUNDLE, CITUS_CONNINFO, HELD, SUPERUSER, Settings
from appliance.postgres.util.files import write_if_changed

TRUST = "appliance.citus_trust"
"""The digest of the groups in the files that were written with it."""
_MAP = "appliance_citus"
_TIMEOUTS = {"keepalives_idle": "2", "keepalives_interval": "1", "tcp_user_timeout": "10000"}
"""Without them, Citus' own processes would wait a quarter of an hour for a lost host."""


class Access:
    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self.resolved: Mapping[str, tuple[str, ...]] = {}
        """the addresses of each host; replaced, never changed"""
        self._file = config.state_dir / "citus_hosts.json"
        with suppress(OSError, ValueError):  # a new node process writes pg_hba.conf before its first lookup
            self.resolved = from_json(Mapping[str, tuple[str, ...]], json.loads(self._file.read_bytes()))

    def resolve(self, state: ClusterState) -> None:
        """Look up the hosts, which may block. A name in pg_hba.conf would match only by a reverse lookup."""
        found = {host: self.resolved.get(host, ()) for host in _hosts(trusted(state))}
        for host in found:
            with suppress(OSError, UnicodeError):
                found[host] = tuple(sorted({str(each[4][0]) for each in socket.getaddrinfo(host, None)}))
        self.resolved = found
        with suppress(OSError):
            write_if_changed(self._file, json.dumps(found, sort_keys=True))

    def completed(self, settings: Settings, state: ClusterState, policy: CitusPolicy, *, in_recovery: bool) -> Settings:
        """Add the logins. The superuser's waits for the logged promotion, as standby.signal disappears before that."""
        certificate, groups, appointment = settings.certificate, trusted(state), state.appointment
        is_promoted = (
            not in_recovery and appointment is not None and appointment.opened and appointment.node == self._config.name
        )
        databases = ",".join(f'"{name}"' for name in policy.databases)
        closed = () if is_promoted else (f"host {databases} {SUPERUSER} all reject",)
        tls, served = self._config.tls, self._config.server_tls
        if certificate is None or tls is None or served is None:
            return replace(settings, peer_hba=closed)
        networks = sorted({network for host in _hosts(groups) for network in self._networks(host)})
        # Citus' background processes must not act on commits that a failover may still lose, or on restored ones.
        may_act = settings.admits and not awaits_cleanup(state)
        login = {"sslcert": str(tls.cert), "sslkey": str(tls.key)} if may_act else {}
        secured = keywords({"sslmode": "verify-full", "sslrootcert": str(served.linked_ca or CA_BUNDLE), **login})
        # Sessions drop their cached connections when this text changes. Otherwise a dead one would be used again after
        # a switchover back. The first value has no other effect, because libpq takes the last.
        timeouts = f"keepalives_idle={linked_epochs(state)} {keywords(_TIMEOUTS)}"
        parameters = {
            CITUS_CONNINFO: f"{timeouts} {settings.parameters.get(CITUS_CONNINFO, '')} {secured}",
            "citus.local_hostname": split_address(self._config.postgres_address)[0],
            TRUST: digest(groups),
        }
        # R30: while a group drains, PgBouncer and the other groups still complete their transactions.
        joint = state.joint if state.joint is not None and state.joint.holds_clients else None
        users = SUPERUSER if joint is not None and joint.standing.cleared >= DRAINED else "all"
        logins = (f"hostssl {databases} {users} {each} cert clientname=DN map={_MAP}" for each in networks)
        gate = (f"local {databases} all reject", f"host {databases} all all reject") if joint is not None else ()
        return replace(
            settings,
            parameters={**settings.parameters, **parameters, **({HELD: users} if gate else {})},
            peer_hba=(*closed, *logins, *gate),
            ident=(*_subjects(groups), *settings.ident),
            peer_ca="".join(readable_cas(each.pem) for each in groups if each.group != policy.group),
        )

    def _networks(self, host: str) -> Iterator[str]:
        for each in self.resolved.get(host) or (host,):
            with suppress(ValueError):  # a name that is not resolved yet
                address = ip_address(each.partition("%")[0])
                yield f"{address}/{address.max_prefixlen}"
                if address.is_loopback and address.version == 4:
                    yield "127.0.0.1/32"  # the source of connections to any other loopback address


def _hosts(groups: tuple[Trusted, ...]) -> set[str]:
    return {host for group in groups for hosts in group.hosts.values() for host in hosts}


def _subjects(groups: tuple[Trusted, ...]) -> Iterator[str]:
    """Match CN and O in any order, because an operator's own CA may add attributes."""
    for group in groups:
        for member in sorted(group.hosts):
            attributes = (f"CN={member}", f"O={group.cluster}")
            pattern = "".join(f"(?=(?:.*,)?{re.escape(each)}(?:,|$))" for each in attributes)
            yield f'{_MAP} "/^{pattern}" all'
