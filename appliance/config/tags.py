"""Member tags, from `node.yml` or set later with `members tag`."""

import difflib
import json
from collections.abc import Iterator, Mapping

from pydantic import Field, StrictBool, ValidationError, model_validator

from appliance.cluster import spelling
from appliance.cluster.values import Scalar
from appliance.config.errors import problems_of
from appliance.config.parsers import ApplyDelay, NodeName, Priority, TagValue, Zone
from appliance.config.section import AS_STORED, Section, respelled

LIMIT_BYTES = 16 << 10
"""For all tags of a member together. They are part of every answer to a health check."""


class TagsSection(Section):
    """A member's tags. As in Patroni, an unknown name is the operator's own tag.

    One that resembles a built-in name is an error, because a misspelled `nofailover` would leave the member electable.
    """

    nofailover: StrictBool = Field(False, description="true or false")
    failover_priority: Priority | None = Field(None, description="an integer from 0 to 1000, where 0 means nofailover")
    nosync: StrictBool = Field(False, description="true or false")
    sync_priority: Priority | None = Field(None, description="an integer from 0 to 1000, where 0 means nosync")
    noloadbalance: StrictBool = Field(False, description="true or false")
    replicatefrom: NodeName | None = Field(None, description="the name of another member")
    nostream: StrictBool = Field(False, description="true or false")
    clonefrom: StrictBool = Field(False, description="true or false")
    apply_delay: ApplyDelay | None = Field(None, description="a duration, like 1h")
    zone: Zone | None = Field(None, description="a name like east")
    custom: Mapping[str, TagValue] = Field({}, description="tag names, each with a single value")

    @model_validator(mode="before")
    @classmethod
    def _collect_own_tags(cls, given: object) -> object:
        if not isinstance(given, Mapping) or not isinstance(custom := given.get("custom") or {}, Mapping):
            return given
        own = {name for name in given if name not in cls.model_fields and not _resembled(str(name))}
        if twice := sorted(own & custom.keys()):
            raise ValueError(f"{twice[0]} is also set under tags.custom; remove one of them")
        rest = {name: value for name, value in given.items() if name not in own}
        moved = {name: value for name, value in given.items() if name in own and value is not None}
        return {**rest, "custom": {**custom, **moved}} if moved else rest

    @property
    def announced(self) -> dict[str, Scalar]:
        """The tags that the file sets, as announced to the cluster: built-in and custom tags in one mapping."""
        built_in = {name: value for name, value in self if name in self.model_fields_set and name != "custom"}
        return {name: value for name, value in (built_in | dict(self.custom)).items() if value is not None}


def _resembled(name: str) -> str:
    """Return the built-in tag that this name may be a misspelling of, or an empty string."""
    near = difflib.get_close_matches(name.lower(), TagsSection.model_fields.keys() - {"custom"}, n=1, cutoff=0.8)
    return near[0] if near else ""


def _is_never_promoted(tags: TagsSection) -> bool:
    return tags.nofailover or tags.nostream or tags.failover_priority == 0


def overruled(tags: TagsSection) -> Iterator[str]:
    """Describe the tags that have no effect beside another. The one that excludes the member always wins."""
    if _is_never_promoted(tags) and tags.failover_priority:
        yield "tags.failover_priority: has no effect beside nofailover or nostream"
    if (tags.nosync or _is_never_promoted(tags)) and tags.sync_priority:
        yield "tags.sync_priority: has no effect, because a member with nosync or nofailover is never synchronous"
    for flag, priority in (("nofailover", "failover_priority"), ("nosync", "sync_priority")):
        if tags.announced.get(flag) is False and tags.announced.get(priority) == 0:
            yield f"tags.{flag}: false has no effect, because {priority}: 0 means {flag}; in Patroni, false would win"


def contradictions(tags: TagsSection) -> Iterator[str]:
    if tags.nostream and tags.replicatefrom:
        yield "tags.replicatefrom: conflicts with nostream, which restores WAL from the archive; remove one of them"
    if tags.apply_delay and not _is_never_promoted(tags):
        yield "tags.apply_delay: a delayed standby cannot take over in time; also set nofailover: true"
    for name in tags.custom:
        if name in TagsSection.model_fields:
            yield f"tags.custom.{name}: this is a built-in tag; use tags.{name}"
    if (size := len(json.dumps(tags.announced))) > LIMIT_BYTES:
        yield f"tags: together they have {size} bytes, but the limit is {LIMIT_BYTES}; shorten or remove custom tags"


def typed(name: str, value: object) -> object:
    """Convert a built-in tag to the type in which it is stored, so that `nofailover=on` becomes true."""
    field = TagsSection.model_fields.get(name)
    if name == "apply_delay":
        return spelling.duration(value)
    return value if field is None else respelled(field.annotation, value)


def problem_of(tags: Mapping[str, Scalar]) -> str:
    """Validate a flat mapping of built-in and custom tags. Return the errors, or an empty string."""
    meant = {name: value for name, value in tags.items() if name in TagsSection.model_fields and name != "custom"}
    custom = {name: value for name, value in tags.items() if name not in meant}
    for name in custom:
        if near := _resembled(name):
            return f"{name}: did you mean {near}? As a custom tag it would have no effect"
    try:
        found = TagsSection.model_validate({**meant, "custom": custom}, context=AS_STORED)
    except ValidationError as error:
        return "; ".join(problems_of(error, TagsSection))
    return "; ".join(contradictions(found))
