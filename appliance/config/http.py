"""The `http` section of `node.yml`."""

from typing import Literal

from pydantic import Field, StrictBool

from appliance.config.parsers import AbsolutePath, Listen, Reachable
from appliance.config.tags import Section


class HttpSection(Section):
    listen: Listen = Field("0.0.0.0:8008", description="host:port")
    advertise: Reachable | None = Field(None, description="host:port at which clients and other nodes reach the API")
    socket: AbsolutePath = Field(description="an absolute path")
    token_file: AbsolutePath = Field(description="an absolute path")
    tls: StrictBool = Field(False, description="true or false, without quotes")
    open: Literal["all", "health", "none"] = Field("all", description="all, health or none")
    rate_limit: int = Field(
        200, strict=True, ge=0, description="requests per second from one address, or 0 for no limit"
    )
    queries: AbsolutePath | None = Field(None, description="an absolute path, like /etc/appliance/queries.yml")
    allowlist: tuple[str, ...] = Field((), description="a list of addresses, networks and host names")
    allowlist_include_members: StrictBool = Field(False, description="true or false")
