"""The `adopt` section of `node.yml`, which `appliance adopt plan` writes."""

from typing import Literal

from pydantic import Field

from appliance.config.tags import Section


class AdoptSection(Section):
    source: Literal["patroni", "repmgr", "debian", "pgdata"] = Field(
        alias="from", description="patroni, repmgr, debian or pgdata"
    )
