"""Read and write the files of the cluster's certificate authority (CA) and of the certificates that it issues.

Every file is replaced atomically, and keys are readable only by their owner. A file written by root keeps its previous
owner, or gets the directory's. A renewal keeps the key, so it replaces only one file.
"""

import os
import stat
import tempfile
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from pwd import struct_passwd

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.x509 import Certificate

from appliance.cluster.addresses import split_address
from appliance.config.model import NodeConfig
from appliance.config.tls import TlsSection
from appliance.frozen import frozen
from appliance.postgres.util.errors import SettingsError
from appliance.postgres.util.files import sync_directory
from raft import Tls, certificates
from raft.certificates import Authority, CertificateError, PrivateKey, Subject
from raft.tls import Contexts, TlsError

CertificateProblem = CertificateError
"""A file has no usable certificate or key, or a certificate cannot be issued. The message gives the reason."""

CA, CA_KEY = "ca.crt", "ca.key"
_KEY_MODE, _CERTIFICATE_MODE = 0o600, 0o644


class RefusedError(CertificateError):
    """The request was refused and nothing was changed. The message gives the reason and the fix."""


@frozen
class Described:
    """A certificate's fields, for display."""

    file: str
    cluster: str
    member: str
    """the member's name, or the CA's name for a CA certificate"""
    authority: bool
    issuer: str
    hosts: Sequence[str]
    valid_from: str
    expires_at: str
    renew_at: str
    state: str
    """valid, due, expired or early"""
    fingerprint: str


def now() -> datetime:
    return datetime.now(UTC)


# -- reading ---------------------------------------------------------------------------------------------


def read(path: Path) -> tuple[Certificate, ...]:
    """Return all certificates in a file. There is at least one."""
    try:
        return certificates.certificates_from_pem(path.read_bytes())
    except CertificateError as error:
        raise CertificateError(f"{path}: {error}") from error


def read_authority(ca: Path, key: Path) -> Authority:
    """Return the issuing CA: the trusted one that matches the key."""
    for path in (ca, key):
        if not path.exists():
            raise CertificateError(
                f"{path}: no such file, so no certificate can be issued here; `appliance certs init` creates a CA"
            )
    trusted = read(ca)
    try:
        return certificates.authority_with(trusted, certificates.key_from_pem(key.read_bytes()))
    except CertificateError as error:
        raise CertificateError(f"{key}, {ca}: {error}") from error


def issuing(ca: Path, key: Path) -> Described:
    return _described(ca, read_authority(ca, key).certificate)


def issuer_name(certificate: Certificate) -> str:
    return certificates.issuer_of(certificate).member


def describe(path: Path) -> list[Described]:
    return [_described(path, certificate) for certificate in read(path)]


def _described(path: Path, certificate: Certificate) -> Described:
    subject = certificates.subject_of(certificate)
    return Described(
        file=str(path),
        cluster=subject.cluster,
        member=subject.member,
        authority=certificates.is_authority(certificate),
        issuer=certificates.issuer_of(certificate).member,
        hosts=certificates.hosts_of(certificate),
        valid_from=certificate.not_valid_before_utc.isoformat(),
        expires_at=certificates.expires_at(certificate).isoformat(),
        renew_at=certificates.renew_at(certificate).isoformat(timespec="seconds"),
        state=_state(certificate, now()),
        fingerprint=certificates.fingerprint(certificate),
    )


def _state(certificate: Certificate, at: datetime) -> str:
    if at > certificates.expires_at(certificate):
        return "expired"
    if at < certificate.not_valid_before_utc:
        return "early"
    return "due" if at >= certificates.renew_at(certificate) else "valid"


def authorities(tls: TlsSection) -> tuple[str, tuple[str, ...]]:
    """Return the names of the node's issuing CA and of the CAs that it trusts. Unreadable values are empty."""
    try:
        issuer = certificates.issuer_of(read(tls.cert)[0]).member
    except (OSError, CertificateError):
        issuer = ""
    try:
        return issuer, tuple(certificates.subject_of(trusted).member for trusted in read(tls.ca))
    except (OSError, CertificateError):
        return issuer, ()


def certificate_problem(tls: TlsSection, cluster: str, member: str, user: struct_passwd, *, postgres: bool) -> str:
    """Return why the node or its PostgreSQL would not start with these files, or an empty string."""
    for path in (tls.ca, tls.cert, tls.key):
        if not readable(path, user):
            return f"the node's user {user.pw_name} cannot read {path}; grant access to it and its parent directories"
    try:
        Contexts(Tls(tls.ca, tls.cert, tls.key), Subject(cluster, member))
        if postgres:
            key_for_postgres(tls, user.pw_uid)
    except (TlsError, SettingsError) as error:
        return str(error)
    return ""


def key_for_postgres(tls: TlsSection, uid: int, client_ca: Path | None = None) -> None:
    """Raise SettingsError if PostgreSQL, running as this user, would reject a file or the logins of standbys."""
    from appliance.postgres.config.ssl import Certificate as Served

    Served(tls.ca, tls.cert, tls.key, client_ca=client_ca).check(uid)
    try:
        logins_fail = tls.server_cert is None and lacks_digest(tls.cert.read_text())
    except (OSError, ValueError, CertificateError):
        return  # the TLS status reports an unreadable file
    if logins_fail:
        raise SettingsError(
            f"tls.cert: the signature of {tls.cert} has no hash function, as with Ed25519, so the password logins"
            " of libpq fail, those of standbys too; have it signed by a CA with an RSA or ECDSA key"
        )


def lacks_digest(pem: str) -> bool:
    """Return whether SCRAM cannot bind a login to the first certificate, for lack of a hash function (RFC 5929)."""
    try:
        return certificates.certificates_from_pem(pem.encode())[0].signature_hash_algorithm is None
    except UnsupportedAlgorithm:  # OpenSSL may know it
        return False


def advice(tls: TlsSection) -> tuple[str, ...]:
    """Return warnings that do not prevent a start: a certificate that peers would reject, or a world-readable key."""
    unfit = Tls(tls.ca, tls.cert, tls.key).problem()
    return (
        *((f"tls: {unfit}",) if unfit is not None else ()),
        *_open_keys(tls),
    )


def names(certificate: Certificate, host: str) -> bool:
    """Return whether the certificate lists the host. As for libpq, a wildcard stands for the first label."""
    found = [name.lower() for name in certificates.hosts_of(certificate)]
    try:
        return str(ip_address(host)) in found
    except ValueError:
        _, dot, domain = host.lower().partition(".")
        return host.lower() in found or (bool(dot) and f"*.{domain}" in found)


def served_hosts(config: NodeConfig) -> dict[str, str]:
    """Return the hosts that this node's certificate must list, each with the clients that verify it."""
    hosts = dict.fromkeys(config.vip.addresses.values() if config.vip else (), "clients of the virtual IP")
    if config.http.tls:
        hosts[split_address(config.http_address)[0]] = "HTTPS clients"
    if config.postgres_address:
        hosts[split_address(config.postgres_address)[0]] = "standbys"
    return hosts


def unlisted_hosts(config: NodeConfig) -> Iterator[str]:
    if config.tls is None:
        return
    certificate = read(config.tls.cert)[0]
    listed = f"{config.tls.cert} lists {', '.join(certificates.hosts_of(certificate)) or 'no hosts'}"
    for host, clients in served_hosts(config).items():
        if not names(certificate, host):
            yield f"tls.cert: {listed}, but {clients} connect to {host}; reissue it with --host {host}"


def _open_keys(tls: TlsSection) -> Iterator[str]:
    for key in filter(None, (tls.key, tls.issuing_key, tls.server_key)):
        with suppress(OSError):  # the key is missing, or its directory is not accessible
            if (mode := stat.S_IMODE(key.stat().st_mode)) & 0o007:
                yield f"tls: {key} has mode {mode:04o}, so every user of this host can read it; set mode 0600"


# -- issuing ---------------------------------------------------------------------------------------------


def make_authority(directory: Path, cluster: str, valid_for: timedelta) -> Described:
    """Create the cluster's first CA."""
    for name in (CA, CA_KEY):
        if os.path.lexists(directory / name):
            raise RefusedError(
                f"{directory / name} already exists; choose another --dir,"
                " or replace the CA with `appliance certs rotate-ca begin --dir DIR`"
            )
    made = _new_authority(cluster, valid_for)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    _write(directory / CA_KEY, certificates.key_to_pem(made.key), _KEY_MODE)
    _write(directory / CA, certificates.certificates_to_pem([made.certificate]), _CERTIFICATE_MODE)
    return _described(directory / CA, made.certificate)


def issue(
    directory: Path, member: str, hosts: Sequence[str], valid_for: timedelta, out: Path, *, replace: bool = False
) -> Described:
    """Write a new key and certificate for a member to `out`, signed by the CA in `directory`."""
    if f"{member}.crt" == CA:
        raise RefusedError(f"a member cannot be named {member!r}: its files would overwrite those of the CA")
    files = out / f"{member}.crt", out / f"{member}.key"
    there = [str(file) for file in files if os.path.lexists(file)]
    if there and not replace:
        raise RefusedError(
            f"refusing to overwrite {' and '.join(there)}; use `appliance certs renew` to keep the key,"
            " --replace to overwrite, or --out to write elsewhere"
        )
    authority, key = read_authority(directory / CA, directory / CA_KEY), certificates.new_key()
    certificate = certificates.issue(
        authority,
        member,
        key.public_key(),
        hosts=hosts,
        serial=certificates.new_serial(),
        now=now(),
        valid_for=valid_for,
    )
    out.mkdir(mode=0o700, parents=True, exist_ok=True)
    _write(files[1], certificates.key_to_pem(key), _KEY_MODE)
    _write(files[0], certificates.certificates_to_pem([certificate]), _CERTIFICATE_MODE)
    return _described(files[0], certificate)


def renew(tls: TlsSection, backdated: timedelta = timedelta(0)) -> Described:
    """Replace a node's certificate with a new one for the same key. The CA key must be on this node."""
    authority = read_authority(tls.ca, tls.issuing_key)
    fresh = certificates.renewed(authority, read(tls.cert)[0], serial=certificates.new_serial(), now=now() - backdated)
    return install(tls, fresh)


def install(tls: TlsSection, fresh: Certificate) -> Described:
    """Write a renewed certificate, unless the node has got another key meanwhile."""
    if certificates.key_digest(fresh) != certificates.key_digest(read(tls.cert)[0]):
        raise CertificateError(f"{tls.cert} was replaced during the renewal")
    _write(tls.cert, certificates.certificates_to_pem([fresh]), _CERTIFICATE_MODE)
    return _described(tls.cert, fresh)


# -- CA rotation -----------------------------------------------------------------------------------------


def begin_rotation(directory: Path, valid_for: timedelta) -> Described:
    """Create a new issuing CA. Certificates from the old CA stay trusted, and the old key is not needed."""
    old = read(directory / CA)
    if len(old) > 1:
        raise RefusedError(
            f"{directory / CA} contains {len(old)} CAs, so a rotation is already in progress; finish it first"
        )
    made = _new_authority(certificates.subject_of(old[0]).cluster, valid_for)
    # Write the certificate first. A crash between the two writes then leaves only a CA that never signs anything.
    _write(directory / CA, certificates.certificates_to_pem([made.certificate, *old]), _CERTIFICATE_MODE)
    _write(directory / CA_KEY, certificates.key_to_pem(made.key), _KEY_MODE)
    return _described(directory / CA, made.certificate)


def next_authority(directory: Path, left_out: Collection[str] = ()) -> Described:
    """Return the CA that remains after the rotation. Refuse if it did not sign every certificate in the directory.

    Certificates of the members in `left_out` are ignored.
    """
    trusted = read(directory / CA)
    authority = read_authority(directory / CA, directory / CA_KEY).certificate
    if len(trusted) == 1:
        raise RefusedError(f"{directory / CA} contains only one CA, so no rotation is in progress")
    others = (file for file in sorted(directory.glob("*.crt")) if file.name != CA and file.stem not in left_out)
    left = [file.name for file in others if not certificates.is_signed_by(read(file)[0], authority)]
    if left:
        raise RefusedError(
            f"{directory}: the new CA has not signed {', '.join(left)} yet; renew, or reissue with --replace"
        )
    return _described(directory / CA, authority)


def finish_rotation(directory: Path) -> Described:
    """Remove every CA except the issuing one from the trusted certificates."""
    authority = read_authority(directory / CA, directory / CA_KEY).certificate
    _write(directory / CA, certificates.certificates_to_pem([authority]), _CERTIFICATE_MODE)
    return _described(directory / CA, authority)


def _new_authority(cluster: str, valid_for: timedelta) -> Authority:
    return certificates.make_authority(
        cluster, key=certificates.new_key(), serial=certificates.new_serial(), now=now(), valid_for=valid_for
    )


def readable(path: Path, user: struct_passwd) -> bool:
    """Return whether owner and mode let `user` read the path. Also True if the path does not exist."""
    groups = set(os.getgrouplist(user.pw_name, user.pw_gid))
    places = [(path, stat.S_IRUSR), *((parent, stat.S_IXUSR) for parent in path.resolve().parents)]
    try:
        return user.pw_uid == 0 or all(_allows(place.stat(), bit, user.pw_uid, groups) for place, bit in places)
    except OSError:
        return True


def _allows(found: os.stat_result, owners_bit: int, uid: int, groups: set[int]) -> bool:
    shift = 0 if found.st_uid == uid else 3 if found.st_gid in groups else 6
    return bool(found.st_mode & (owners_bit >> shift))


def write_key(path: Path, key: PrivateKey) -> None:
    """Write a key that only its owner can read."""
    _write(path, certificates.key_to_pem(key), _KEY_MODE)


def write_secret(path: Path, text: str) -> None:
    """Write a file that only its owner can read, and keep that owner."""
    _write(path, text.encode(), _KEY_MODE)


def write_readable(path: Path, text: str) -> None:
    """Write a world-readable file."""
    _write(path, text.encode(), _CERTIFICATE_MODE)


def _write(path: Path, content: bytes, mode: int) -> None:
    """Replace a file atomically: after a crash it has either the old content or the new."""
    owner = (path if path.exists() else path.parent).stat()
    descriptor, beside = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with os.fdopen(descriptor, "wb") as file:
            if os.geteuid() == 0:
                os.fchown(descriptor, owner.st_uid, owner.st_gid)
            os.fchmod(descriptor, mode)
            file.write(content)
            file.flush()
            os.fsync(descriptor)
        os.rename(beside, path)
    except BaseException:
        os.unlink(beside)
        raise
    sync_directory(path.parent)


def readable_cas(pem: str) -> str:
    """Leave out a peer's unreadable CA, with which PostgreSQL would not start and libpq would reject the file."""
    try:
        return certificates.certificates_to_pem(certificates.certificates_from_pem(pem.encode())).decode()
    except CertificateError:
        return ""
