"""The messages with which the Raft leader asks every member about its running server."""

from collections.abc import Mapping
from dataclasses import field

from appliance.frozen import frozen
from appliance.ha.model.checks import Check

FACTS_LIMIT_S = 12.0
TRIAL_LIMIT_S = 30.0
WARNING = "warning: "
"""Starts the detail of a check that has failed too late to stop the adoption."""
SETTING = "setting."
"""Starts the code of a check that only lists a setting: `kept`, `changed` or `unsupported`."""


@frozen
class AskSurvey:
    document: Mapping[str, object] | None = None
    """the cluster configuration to compare and test; None asks for the facts alone"""
    released: bool = False
    """`adopt release` has already moved this host's own values to its node.yml"""
    old_slots: tuple[str, ...] = ()
    segment_mb: int = 16


@frozen
class Survey:
    checks: tuple[Check, ...] = ()
    source: str = ""
    """`adopt.from`; empty if the member has no server to adopt"""
    system_identifier: str = ""
    """empty if the server could not be read; so are the remaining fields then"""
    major: int = 0
    """on a member without data: that of its programs"""
    standby: bool = False
    """by SQL, or by the signal file if the server could not be read"""
    timeline: int = 0
    highest_timeline: int = 0
    streaming: bool = False
    application_name: str = ""
    slot: str = ""
    """the slot that it streams through"""
    senders: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """the `sync_state` of each streaming walsender, by application name in lower case"""
    commits_need: int = 0
    free_slots: int = 0
    cluster: str = ""
    proposal: Mapping[str, object] = field(default_factory=dict)
    """`bootstrap.config` of its node.yml"""
    segment_mb: int = 16
    fails_over: bool = False
    """its old manager promotes a standby by itself"""
    host_settings: tuple[str, ...] = ()
    """the keys of its node.yml that every possible primary needs; also set on a member without data"""
