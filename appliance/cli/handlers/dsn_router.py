"""The routers' part of `appliance dsn --via router`: the sslmode that they accept, and whether they admit a role."""

import shlex
from collections.abc import Sequence

from appliance.cli.client.api import Client, Document
from appliance.cli.term.exits import CommandError
from appliance.cluster.addresses import is_loopback, join_address


def read_routers(client: Client) -> Document | None:
    """Return the tokens and their routers, or None if this user cannot read them now."""
    try:
        return client.read("/api/v1/routers")
    except CommandError:
        return None


def _listening_at(listed: Document | None, host: str, port: int) -> list[Document]:
    """Return the routers that a client may reach at this --listen. A loopback address can be that of any host."""
    routers = listed["routers"] if listed is not None else []
    on_port = [each for each in routers if each["name"].endswith(f":{port}")]
    if is_loopback(join_address(host, port)):
        return on_port
    return [each for each in on_port if host == each["address"] or each["name"] == f"{host}:{port}"] or on_port


def _admitting(listed: Document | None, routers: Sequence[Document], role: str) -> list[Document]:
    tokens = listed["tokens"] if listed is not None else []
    with_role = {token["id"] for token in tokens if role in token["roles"]}
    return [each for each in routers if each["token"] in with_role]


def _sslmodes(listed: Document | None, host: str, port: int, role: str) -> set[str]:
    routers = _listening_at(listed, host, port)
    routers = _admitting(listed, routers, role) or routers
    return {each.get("client_sslmode", "") for each in routers if each["state"] != "starting"}


def sslmode(listed: Document | None, host: str, port: int, role: str) -> tuple[str, str]:
    """Return the sslmode for a router's clients, and a note for the user. Either can be empty.

    Drivers differ in their default: libpq tries TLS, lib/pq requires it, and node-postgres does not use it. The only
    values that all of them accept are `disable`, `require` and the verifying ones.
    """
    modes = _sslmodes(listed, host, port, role)
    if not modes and listed is not None and is_loopback(join_address(host, port)):
        return "disable", ""  # the default of a router that is yet to start
    if modes == {"disable"}:
        return "disable", ""
    if modes and modes <= {"verify-ca", "verify-full"}:
        return "require", "the router requires a client certificate; add sslcert and sslkey, and pass its CA with --ca"
    if modes and not modes & {"", "disable"}:
        return "require", "the router uses TLS; pass its CA with --ca, without which node-postgres rejects it"
    if modes and "" not in modes:
        cause = "only some of the routers use TLS"
    else:
        cause = "it is not known whether the router uses TLS"
    return "", f"sslmode omitted: {cause}; add sslmode=disable, or pass --ca for a router with client_tls_sslmode"


def why_not_verifiable(listed: Document | None, host: str, port: int, role: str) -> str:
    """Explain why a client with --ca cannot connect. Empty if no cause is known."""
    if _sslmodes(listed, host, port, role) != {"disable"}:
        return ""
    return "the router does not use TLS, so this string cannot connect; omit --ca, or give it client_tls_sslmode"


def why_not_admitted(listed: Document | None, host: str, port: int, role: str) -> str:
    """Explain a login that PgBouncer would refuse as if its password were wrong. Empty if none is known."""
    if listed is None or not role:
        return ""
    routers = _listening_at(listed, host, port)
    if not any(role in token["roles"] for token in listed["tokens"]):
        cause = f"no router token has the role {role!r}"
    elif routers and not _admitting(listed, routers, role):
        cause = f"the token of the router at {join_address(host, port)} lacks the role {role!r}"
    else:
        return ""
    in_use = {each["token"] for each in routers}
    kept = {name for token in listed["tokens"] if token["id"] in in_use for name in token["roles"]}
    roles = " --user ".join(map(shlex.quote, sorted({role, *kept})))
    return (
        f'{cause}, so this login fails with "SASL authentication failed";'
        f" run `appliance router invite --user {roles}`, and start the router with the new token"
    )
