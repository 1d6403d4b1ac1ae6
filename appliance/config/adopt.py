"""The `adopt` section of `node.yml`, which `appliance adopt plan` writes."""

from collections.abc import Mapping
from typing import Literal

from pydantic import Field

from appliance.config.parsers import AbsolutePath
from appliance.config.tags import Section


class AdoptSection(Section):
    source: Literal["patroni", "repmgr", "debian", "pgdata"] = Field(
        alias="from", description="patroni, repmgr, debian or pgdata"
    )
    file: AbsolutePath | None = Field(None, description="the absolute path of the old manager's configuration")
    not_kept: Mapping[str, str] = Field({}, description="settings of the old manager, each with a reason")
