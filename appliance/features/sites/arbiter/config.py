"""The arbiter's file."""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated

from pydantic import AfterValidator, Field, ValidationError

from appliance.cluster.links.values import LinkKind
from appliance.config.errors import ConfigProblem, problems_of
from appliance.config.parsers import AbsolutePath, Listen, NodeName, Reachable, Zone
from appliance.config.section import Section
from appliance.features.link import token
from appliance.input import InputError, read_file, read_yaml

SAMPLE = """\
# The arbiter of two linked sites. Run it in a third place: `appliance arbiter --config FILE`.
name: third                                # not the name of a site
address: 10.0.3.1:7400                     # where both sites reach it
# listen: 0.0.0.0:7400                     # default: the address
# zone: third                              # `status` warns if a member of a site has this zone
state_dir: /var/lib/appliance-arbiter      # its key and the term; losing the key needs new tokens
tokens:                                    # `appliance link invite --arbiter` in each site; keep this file private
  - TOKEN_OF_ONE_SITE
  - TOKEN_OF_THE_OTHER_SITE
"""


def _tokens(lines: tuple[str, ...]) -> tuple[str, ...]:
    tickets = [token.decode(line) for line in lines]
    if any(ticket.kind is not LinkKind.ARBITER for ticket in tickets):
        raise ValueError("a token is for a site; create it with `appliance link invite --arbiter`")
    if len(tickets) != 2 or tickets[0].card.cluster == tickets[1].card.cluster:
        raise ValueError("list two tokens, one from each site")
    if len({ticket.card.system_identifier for ticket in tickets}) > 1:
        raise ValueError("the tokens are from clusters with different system identifiers, which are not linked sites")
    return lines


class ArbiterConfig(Section):
    name: NodeName = Field(description="a name that neither site has")
    address: Reachable = Field(description="host:port, as the sites reach it")
    listen: Listen | None = Field(None, description="host:port")
    zone: Zone | None = Field(None, description="a zone name")
    state_dir: AbsolutePath = Field(Path("/var/lib/appliance-arbiter"), description="an absolute path")
    tokens: Annotated[tuple[str, ...], AfterValidator(_tokens)] = Field(description="a list of two tokens", repr=False)


def load(path: Path) -> ArbiterConfig:
    """Raises ConfigProblem."""
    try:
        document = read_yaml(read_file(path))
        if not isinstance(document, Mapping):
            raise ConfigProblem(["the file has no settings; `appliance arbiter --sample` prints an example"])
        return ArbiterConfig.model_validate(document)
    except OSError as error:
        raise ConfigProblem([(error.strerror or str(error)).lower()]) from None
    except InputError as error:
        raise ConfigProblem([str(error)]) from None
    except ValidationError as error:
        raise ConfigProblem(problems_of(error, ArbiterConfig)) from None
