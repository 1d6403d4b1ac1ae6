"""A client that sends the messages of PostgreSQL's protocol itself, in any order. libpq only logs in,
except where the server requires TLS.

    with Wire(dsn) as client:
        client.ask(parse("SELECT $1::int"), describe_statement())
        assert client.ask(bind("7"), execute()).values == ["7"]

The messages are described in https://www.postgresql.org/docs/current/protocol-message-formats.html.
"""

import hashlib
import hmac
import secrets
import socket
import ssl
import struct
from base64 import b64decode, b64encode
from dataclasses import dataclass

from psycopg import pq
from psycopg.conninfo import conninfo_to_dict, make_conninfo

TEXT, BINARY = 0, 1
INT8, INT4, TEXT_TYPE = 20, 23, 25
_SSL_REQUEST, _PROTOCOL = 80877103, 3 << 16
REPORTED = ("application_name", "client_encoding", "DateStyle", "IntervalStyle", "TimeZone")
"""The parameters whose values at the login are copied from libpq."""


@dataclass(frozen=True)
class Message:
    """A message in either direction. The kind is the protocol's letter."""

    kind: str
    body: bytes = b""

    def __bytes__(self):
        return self.kind.encode() + struct.pack("!i", len(self.body) + 4) + self.body


SYNC, FLUSH = Message("S"), Message("H")


def _strings(*texts):
    return b"".join(text.encode() + b"\0" for text in texts)


def _array(code, numbers):
    return struct.pack(f"!h{len(numbers)}{code}", len(numbers), *numbers)


def query(text):
    return Message("Q", _strings(text))


def parse(text, name="", types=()):
    """`types` are the OIDs of the parameters. The server infers those that are missing or 0."""
    return Message("P", _strings(name, text) + _array("I", types))


def bind(*values, statement="", portal="", results=TEXT):
    """Send a str as text, bytes in the binary format, and None as NULL."""
    formats = [BINARY if isinstance(value, bytes) else TEXT for value in values]
    body = _strings(portal, statement) + _array("h", formats) + struct.pack("!h", len(values))
    for value in values:
        if value is None:
            body += struct.pack("!i", -1)
        else:
            encoded = value if isinstance(value, bytes) else value.encode()
            body += struct.pack("!i", len(encoded)) + encoded
    return Message("B", body + _array("h", [results]))


def execute(portal="", limit=0):
    return Message("E", _strings(portal) + struct.pack("!i", limit))


def describe_statement(name=""):
    return Message("D", b"S" + _strings(name))


def describe_portal(name=""):
    return Message("D", b"P" + _strings(name))


def close_statement(name=""):
    return Message("C", b"S" + _strings(name))


def close_portal(name=""):
    return Message("C", b"P" + _strings(name))


def row(message):
    """Return the values of a DataRow, as bytes or None."""
    values, offset = [], 2
    while offset < len(message.body):
        (length,) = struct.unpack_from("!i", message.body, offset)
        offset += 4
        values.append(None if length < 0 else message.body[offset : offset + length])
        offset += max(length, 0)
    return tuple(values)


def columns(message):
    """Return the name, the type's OID and the format of each column of a RowDescription."""
    found, rest = [], message.body[2:]
    while rest:
        name, _, rest = rest.partition(b"\0")
        _table, _number, type_oid, _size, _modifier, result_format = struct.unpack_from("!IhIhih", rest)
        found.append((name.decode(errors="replace"), type_oid, result_format))
        rest = rest[18:]
    return tuple(found)


def parameter_types(message):
    """Return the OIDs of a ParameterDescription."""
    return tuple(oid for (oid,) in struct.iter_unpack("!I", message.body[2:]))


def fields(message):
    """Return an error's or a notice's fields by letter: S severity, C SQLSTATE, M message, H hint."""
    return {chr(each[0]): each[1:].decode(errors="replace") for each in message.body.split(b"\0") if each}


def _scram_proof(password, first, challenge):
    """Return the client's final message of https://www.rfc-editor.org/rfc/rfc5802."""
    nonce, salt, rounds = (part[2:] for part in challenge.split(b","))
    key = hmac.digest(
        hashlib.pbkdf2_hmac("sha256", password.encode(), b64decode(salt), int(rounds)), b"Client Key", "sha256"
    )
    final = b"c=biws,r=" + nonce
    signature = hmac.digest(hashlib.sha256(key).digest(), b",".join((first, challenge, final)), "sha256")
    return final + b",p=" + b64encode(bytes(one ^ other for one, other in zip(key, signature, strict=True)))


class Answer(tuple):
    """The server's messages, in order."""

    __slots__ = ()

    @property
    def kinds(self):
        return "".join(message.kind for message in self)

    @property
    def rows(self):
        return [row(message) for message in self if message.kind == "D"]

    @property
    def values(self):
        """The first column of each row, as text."""
        return [None if first is None else first.decode() for first, *_ in self.rows]

    @property
    def error(self):
        """The fields of the first error, or None."""
        return next((fields(message) for message in self if message.kind == "E"), None)

    @property
    def sqlstate(self):
        return self.error["C"] if self.error else None


class Wire:
    def __init__(self, dsn, *, timeout_s=60, **options):
        unencrypted = make_conninfo(dsn, sslmode="disable", gssencmode="disable", **options)
        self._login = pq.PGconn.connect(unencrypted.encode())
        self._received = b""
        self.parameters = {}
        """The last ParameterStatus of each name, as bytes."""
        self.status = "I"
        """Of the last ReadyForQuery: I is idle, T in a transaction block, E in a failed one."""
        self.is_closed = False
        """The server has closed the connection."""
        refusal = self._login.error_message
        if b"no encryption" in refusal or b"SSL required" in refusal:
            self._log_in_with_tls(conninfo_to_dict(unencrypted), timeout_s)
            return
        assert self._login.status == pq.ConnStatus.OK, refusal
        self._socket = socket.socket(fileno=socket.dup(self._login.socket))
        self._socket.settimeout(timeout_s)
        self.parameters = {name: self._login.parameter_status(name.encode()) for name in REPORTED}

    def _log_in_with_tls(self, given, timeout_s):
        """libpq cannot hand over an encrypted connection. This supports one host, and does not verify it."""
        plain = socket.create_connection((given["host"], int(given["port"])), timeout_s)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        plain.sendall(struct.pack("!ii", 8, _SSL_REQUEST))
        assert plain.recv(1) == b"S"
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        self._socket = context.wrap_socket(plain)
        options = ("options", given["options"]) if given.get("options") else ()
        startup = _strings("user", given["user"], "database", given["dbname"], *options, "")
        self._socket.sendall(struct.pack("!ii", 8 + len(startup), _PROTOCOL) + startup)
        assert b"SCRAM-SHA-256\0" in self.receive().body

        first = f"n=,r={secrets.token_hex()}".encode()
        self.send(Message("p", _strings("SCRAM-SHA-256") + struct.pack("!i", len(first) + 3) + b"n,," + first))
        self.send(Message("p", _scram_proof(given["password"], first, challenge=self.receive().body[4:])))
        answer = self.read()
        assert answer.kinds.endswith("Z"), answer.error

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self._socket.close()
        self._login.finish()

    def send(self, *messages):
        """Send the messages in one write. Reading reports a closed connection, with the server's last error."""
        try:
            self._socket.sendall(b"".join(map(bytes, messages)))
        except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            return

    def receive(self):
        """Return the next message, or None if the server has closed the connection."""
        if not self._fill(5):
            return None
        end = 1 + int.from_bytes(self._received[1:5], "big")
        if not self._fill(end):
            return None
        message = Message(chr(self._received[0]), self._received[5:end])
        self._received = self._received[end:]
        if message.kind == "S":
            name, value, _ = message.body.split(b"\0")
            self.parameters[name.decode()] = value
        elif message.kind == "Z":
            self.status = message.body.decode()
        return message

    def read(self, until="Z", times=1):
        """Read until that many messages of the kinds in `until` have come, or until the connection is closed."""
        messages = []
        while times and (message := self.receive()):
            messages.append(message)
            times -= message.kind in until
        return Answer(messages)

    def ask(self, *messages):
        """Send the messages and a Sync, and read the answer. A message after ReadyForQuery begins the next answer."""
        self.send(*messages, SYNC)
        return self.read(times=1 + messages.count(SYNC))

    def query(self, text):
        self.send(query(text))
        return self.read()

    def _fill(self, size):
        while len(self._received) < size and not self.is_closed:
            try:
                data = self._socket.recv(65536)
            except ConnectionResetError:
                data = b""
            self._received += data
            self.is_closed = not data
        return len(self._received) >= size
