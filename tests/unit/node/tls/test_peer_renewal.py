"""A member with the CA key renews only another member's own certificate."""

import pytest

from appliance.config.tls import TlsSection
from appliance.node.runtime.rpc import Certified, Renew
from appliance.node.tls.certificates import read
from appliance.node.tls.peer_renewal import Issuer
from raft import certificates
from tests.harness.certificates import Certificates


@pytest.fixture
def made(tmp_path):
    return Certificates(tmp_path, "shop", with_key=True)


def renewal(made, tls, *, name="pg2", is_bound=True):
    own = made.member("pg1")
    issuer = Issuer("shop", TlsSection(ca=own.ca, cert=own.cert, key=own.key), lambda *_: is_bound)
    return [issuer.answer(name, Renew(tls.cert.read_text())) for _ in range(2)]


def test_an_expired_certificate_is_renewed_with_its_key_and_hosts(made):
    tls = made.aged_member("pg2", 1.5, hosts=("db2.example.com",))
    first, second = renewal(made, tls)
    assert isinstance(first, Certified)
    assert first == second
    tls.cert.write_text(first.certificate)
    assert (tls.problem(), certificates.hosts_of(read(tls.cert)[0])) == (None, ("db2.example.com",))


def test_other_certificates_are_declined(made):
    assert "does not know this key" in renewal(made, made.member("pg2"), is_bound=False)[0].reason
    assert "does not know this key" in renewal(made, made.member("pg3"))[0].reason
    assert "does not trust" in renewal(made, made.member("pg2", authority=made.new_authority()))[0].reason
    made.tls("pg2").cert.write_text("junk")
    assert "no PEM certificate" in renewal(made, made.tls("pg2"))[0].reason
