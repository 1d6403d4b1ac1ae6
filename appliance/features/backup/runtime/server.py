"""The pgBackRest server that the primary runs for one backup from a standby, and for that member only."""

import threading
import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from appliance.background import poll_until
from appliance.cluster.addresses import join_address, split_address
from appliance.cluster.records import OperationKind
from appliance.features.backup.host import prepare
from appliance.features.backup.jobs.specs import Serve
from appliance.features.backup.rules.messages import Server
from appliance.features.backup.runtime.context import Context
from appliance.node.runtime.ports import why_unreachable
from appliance.postgres.jobs.runner import Job
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import write_atomically
from raft import certificates

_START_LIMIT_S = 5.0
_VALID_FOR = timedelta(days=30)


class BackupServer:
    """Callable from any thread."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._lock = threading.Lock()
        self._running: tuple[str, str, Job] | None = None
        if (job := Job.adopt(context.config.backup_dir / "server")) is not None:
            self._running = str(job.label[0]), str(job.label[1]), job

    def start(self, operation: str, member: str) -> Server:
        """Raises PostgresError."""
        config, until_s = self._context.config, time.monotonic() + _START_LIMIT_S
        # This node may apply the operation later than the standby.
        if not poll_until(lambda: self._is_wanted(operation, member), _START_LIMIT_S, 0.05):
            raise PostgresError(f"it is not the primary, or {member} is not taking backup {operation}")
        prepare(config)
        if config.tls is None or config.backup is None:
            raise PostgresError("backup.from: standby needs the section `tls` in node.yml")
        host, port, site = split_address(config.raft_address)[0], config.backup.port, self._context.site
        certificate, key = _self_signed(host)
        files = config.backup_dir / "server.crt", config.backup_dir / "server.key"
        with self._lock:
            self._stop()
            write_atomically(files[0], certificate)
            write_atomically(files[1], key)
            listen, stanza = split_address(config.raft.listen)[0], self._context.snapshot.state.backups.stanza
            job = self._context.start(
                "server", Serve(stanza, member, listen, port, str(config.tls.ca), *map(str, files))
            )
            job.make_adoptable(operation, member)
            self._running = operation, member, job
            while why := why_unreachable(join_address(host, port)):
                seen = job.poll()
                if not seen.running or time.monotonic() > until_s:
                    raise PostgresError(
                        f"its pgBackRest server does not listen on backup.port {port}: {seen.error or why}"
                    )
                time.sleep(0.05)
        return Server(host, port, certificate, str(site.config_file), site.data_dir, site.socket_dir, site.port)

    def step(self) -> None:
        snapshot = self._context.snapshot
        if snapshot.observation.contact_s is None or not self._context.is_current(snapshot):
            return  # the log may not have been replayed up to an adopted server's operation yet
        with self._lock:
            if self._running is not None and not self._is_wanted(*self._running[:2]):
                self._stop()

    def _is_wanted(self, operation: str, member: str) -> bool:
        snapshot = self._context.snapshot
        found = snapshot.state.running_task()
        if found is None or found.task is None or snapshot.state.primary != snapshot.node:
            return False
        return (found.id, found.kind, found.task.member) == (operation, OperationKind.BACKUP, member)

    def _stop(self) -> None:
        if self._running is not None:
            self._running[2].kill()
            self._running = None


def _self_signed(host: str) -> tuple[str, str]:
    """Return a certificate and its key. Before 2.53, pgBackRest ignores the IP address in the node's own."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes

    key, now, names = certificates.new_key(), datetime.now(UTC), list[x509.GeneralName]([x509.DNSName(host)])
    with suppress(ValueError):
        names.append(x509.IPAddress(ip_address(host)))
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "pg-appliance backup")])
    certificate = (
        x509.CertificateBuilder(subject, subject, key.public_key(), certificates.new_serial())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + _VALID_FOR)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .sign(key, hashes.SHA256())
    )
    return certificates.certificates_to_pem([certificate]).decode(), certificates.key_to_pem(key).decode()
