"""A company's CA with an intermediate, and the ordinary server certificates that it issues."""

from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from raft.certificates import certificates_to_pem
from tests.harness.certificates import write
from tests.harness.places import give

_KEYS = [rsa.generate_private_key(65537, 2048) for _ in range(4)]


def _signed(name, key, issuer, issuer_key, *extensions, valid_for=timedelta(days=90), age=timedelta(minutes=1)):
    subject, start = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]), datetime.now(UTC) - age
    builder = x509.CertificateBuilder(
        issuer.subject if issuer else subject, subject, key.public_key(), x509.random_serial_number()
    )
    builder = builder.not_valid_before(start).not_valid_after(start + valid_for)
    for extension in extensions:
        builder = builder.add_extension(extension, critical=isinstance(extension, x509.BasicConstraints))
    return builder.sign(issuer_key, hashes.SHA256())


def _host(text):
    try:
        return x509.IPAddress(ip_address(text))
    except ValueError:
        return x509.DNSName(text)


class Company:
    def __init__(self, directory, name="Example"):
        directory.mkdir(exist_ok=True)
        give(directory)
        self.directory, self.ca, self._issued = directory, directory / "root.crt", 0
        is_ca = x509.BasicConstraints(ca=True, path_length=None)
        root = _signed(f"{name} Root", _KEYS[0], None, _KEYS[0], is_ca)
        self._intermediate = _signed(f"{name} Servers", _KEYS[1], root, _KEYS[0], is_ca)
        write(self.ca, certificates_to_pem([root]))

    def issue(self, name, hosts=("127.0.0.1", "*.example.com"), **validity):
        """Write a chain and a key that differs from the last one. Return the certificate."""
        self._issued += 1
        key = _KEYS[2 + self._issued % 2]
        uses = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
        names = x509.SubjectAlternativeName([_host(host) for host in hosts])
        certificate = _signed("db.example.com", key, self._intermediate, _KEYS[1], uses, names, **validity)
        write(self.directory / f"{name}.crt", certificates_to_pem([certificate, self._intermediate]))
        traditional = serialization.PrivateFormat.TraditionalOpenSSL
        pem = key.private_bytes(serialization.Encoding.PEM, traditional, serialization.NoEncryption())
        write(self.directory / f"{name}.key", pem)
        return certificate

    def section(self, name):
        files = {"server_cert": f"{name}.crt", "server_key": f"{name}.key", "server_ca": self.ca.name}
        return {key: str(self.directory / file) for key, file in files.items()}
