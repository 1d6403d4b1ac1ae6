"""The queries file (`http.queries`): the operator's SQL for custom metrics."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Literal

from pydantic import Field, ValidationError

from appliance.config.errors import problems_of
from appliance.config.parsers import Seconds, Timeout
from appliance.config.section import Section
from appliance.input import read_file, read_yaml

NAME = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")
_TAKEN = ("appliance_", "patroni_")
_FORM = "use the form NAME: {query: SELECT 1 AS value}"


class Query(Section):
    query: str = Field(description="a SELECT with a column `value`")
    help: str = Field("", description="a line of text")
    type: Literal["gauge", "counter"] = Field("gauge", description="gauge or counter")
    role: Literal["any", "primary", "standby"] = Field(
        "any", description="any, primary or standby; `user` names a PostgreSQL role"
    )
    database: str = Field("postgres", description="a database name")
    user: str = Field("", description="the name of the PostgreSQL role that the query logs in as")
    every: Seconds = Field(30.0, description="a duration, like 30s")
    timeout: Timeout = Field(5.0, description="a duration, like 5s")


def load_queries(path: Path) -> Mapping[str, Query]:
    """Read the file. Raise OSError, or a ValueError that lists every problem."""
    return read_queries(read_file(path))


def read_queries(raw: bytes) -> Mapping[str, Query]:
    document = read_yaml(raw) or {}
    if not isinstance(document, dict):
        raise ValueError(f"the file contains no queries; {_FORM}")
    queries, problems = dict[str, Query](), list[str]()
    for name, query in document.items():
        if not NAME.fullmatch(name) or name.startswith(_TAKEN):
            problems.append(
                f"{name!r} is not a valid metric name; use letters, digits and '_', like shop_orders_waiting"
            )
        elif not isinstance(query, dict):
            problems.append(f"{name}: expected a section; {_FORM}")
        else:
            try:
                queries[name] = Query.model_validate(query)
            except ValidationError as error:
                problems += [f"{name}.{problem}" for problem in problems_of(error, Query)]
    if problems:
        raise ValueError("; ".join(problems))
    return queries
