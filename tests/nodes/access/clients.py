"""Try a credential against a real node."""

import json
import socket
import ssl
import struct
import urllib.error
import urllib.request
from pathlib import Path

import psycopg

from raft.tls import Tls


def tls_of(node):
    return Tls(*(Path(node.config["tls"][key]) for key in ("ca", "cert", "key")))


def https(node, method="GET", path="/api/v1/tokens", *, token="", certificate=None, body=None, ca=None):
    """Return the status code of one request."""
    context = ssl.create_default_context(cafile=ca or tls_of(node).ca)
    if certificate is not None:
        context.load_cert_chain(certificate.cert, certificate.key)
    headers = {"authorization": f"Bearer {token}"} if token else {}
    url, data = f"https://{node.place.host}:{node.place.http_port}{path}", body and json.dumps(body).encode()
    try:
        with urllib.request.urlopen(urllib.request.Request(url, data, headers, method=method), context=context) as got:
            return got.status
    except urllib.error.HTTPError as error:
        return error.code


def logs_in(node, user, password, port=None, **options):
    place = {"host": node.place.host, "port": port or node.place.postgres_port, "dbname": "app", "connect_timeout": 5}
    try:
        psycopg.connect(user=user, password=password, **place, **options).close()
    except psycopg.OperationalError:
        return False
    return True


def presented(host, port, *, postgres=True):
    """Return the certificate of a server, in DER."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with socket.create_connection((host, port), 5) as plain:
        if postgres:
            plain.sendall(struct.pack("!ii", 8, 80877103))
            assert plain.recv(1) == b"S"
        with context.wrap_socket(plain) as secured:
            return secured.getpeercert(binary_form=True)


def checks(node):
    return {check["code"]: check["detail"] for check in node.get("checks")["checks"] if not check["ok"]}
