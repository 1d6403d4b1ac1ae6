"""What the bodies of all requests about a repository share."""

from typing import Annotated

from pydantic import Field

from appliance.api.v1.schemas import Body, Text


class RepositoryBody(Body):
    repo: Annotated[int, Field(strict=True, ge=1, le=2, description="The first or the second repository.")] = 1
    reason: Text = ""

    @property
    def second(self) -> bool:
        return self.repo == 2
