"""The `source_login` section of `node.yml`."""

from typing import Annotated

from pydantic import Field

from appliance.config.parsers import AbsolutePath
from appliance.config.section import Section

_Role = Annotated[str, Field(pattern=r"^[A-Za-z0-9_][A-Za-z0-9_.@$-]{0,62}$")]


class SourceLoginSection(Section):
    """The roles with which a standby cluster logs in to its source. They stay out of the Raft log."""

    user: _Role = Field(description="the name of a role of the source with REPLICATION")
    rewind_user: _Role | None = Field(None, description="the name of a role of the source that may run pg_rewind")
    passfile: AbsolutePath = Field(description="the absolute path of a password file like .pgpass, with mode 0600")
    ca: AbsolutePath | None = Field(None, description="the absolute path of the source's CA certificate")
