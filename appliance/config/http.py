"""The `http` section of `node.yml`."""

from ipaddress import ip_network
from typing import Annotated, Literal

from pydantic import AfterValidator, Field, StrictBool

from appliance.cluster.addresses import is_host
from appliance.config.parsers import AbsolutePath, Listen, Reachable
from appliance.config.tags import Section


def _allowed(entry: str) -> str:
    """Accept an address, a network or a host name."""
    try:
        ip_network(entry, strict=False)
    except ValueError:
        if not is_host(entry):
            raise ValueError(
                f"{entry!r} is not an address, a network or a host name; write for example 10.0.0.5, 10.0.0.0/24 or"
                " admin.example.com, without a port"
            ) from None
    return entry


class HttpSection(Section):
    listen: Listen = Field("0.0.0.0:8008", description="host:port")
    advertise: Reachable | None = Field(None, description="host:port at which clients and other nodes reach the API")
    socket: AbsolutePath = Field(description="an absolute path")
    token_file: AbsolutePath = Field(description="an absolute path")
    tls: StrictBool = Field(False, description="true or false, without quotes")
    client_certificates: StrictBool = Field(True, description="true, or false to ask clients for none")
    open: Literal["all", "monitoring", "health", "none"] = Field(
        "monitoring", description="all, monitoring, health or none"
    )
    rate_limit: int = Field(
        200, strict=True, ge=0, description="requests per second from one address, or 0 for no limit"
    )
    queries: AbsolutePath | None = Field(None, description="an absolute path, like /etc/appliance/queries.yml")
    allowlist: tuple[Annotated[str, AfterValidator(_allowed)], ...] = Field(
        (), description="a list of addresses, networks and host names"
    )
    allowlist_include_members: StrictBool = Field(False, description="true or false")
