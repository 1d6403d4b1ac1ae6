"""Times that an earlier release has stored, and CAs that the node accepts."""

import ssl

from appliance.cli.client import http
from appliance.cli.handlers.status import _pause


def test_a_pause_that_ends_after_the_year_9999_is_shown():
    assert _pause({"until_unix_s": 8.7e11, "reason": "", "requester": "root"}).startswith("until 9999-12-31")


def test_the_command_line_is_no_stricter_about_a_ca_than_the_node(monkeypatch):
    strict = ssl.create_default_context()
    strict.verify_flags |= ssl.VERIFY_X509_STRICT  # the default of Python 3.13
    monkeypatch.setattr(ssl, "create_default_context", lambda **_: strict)
    context = http.tls_context("")
    assert (context.verify_flags & ssl.VERIFY_X509_STRICT, context.verify_mode) == (0, ssl.CERT_REQUIRED)
