"""What the bodies of all requests about a repository share."""

from typing import Annotated

from pydantic import Field

from appliance.api.v1.dependencies import Submission
from appliance.api.v1.schemas import Body, Text
from appliance.api.v1.submission import expect_format
from appliance.cluster.backup.commands import BeginRepositoryTask


class RepositoryBody(Body):
    repo: Annotated[int, Field(strict=True, ge=1, le=2, description="The first or the second repository.")] = 1
    reason: Text = ""

    @property
    def second(self) -> bool:
        return self.repo == 2


def in_format_3(asked: Submission) -> Submission:
    expect_format(asked, BeginRepositoryTask.since_format, "backup.format", "this command needs state format 3")
    return asked
