"""A member's answer to the Raft leader's survey: the facts about its server, its checks, and its settings."""

import os
import re
import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path
from tempfile import TemporaryDirectory

from appliance.cluster.config import Policy, read_policy
from appliance.cluster.config_parsers import ConfigError, size_bytes
from appliance.cluster.spelling import pg_boolean
from appliance.cluster.values import NodeRole
from appliance.config.model import NodeConfig
from appliance.features.adopt import environment, mapping
from appliance.features.adopt.rules.admission import NOT_KEPT
from appliance.features.adopt.rules.survey import SETTING, AskSurvey, Survey
from appliance.features.adopt.runtime.losses import host_settings, losses, pending
from appliance.features.adopt.server import Server, read_server
from appliance.frozen import replace
from appliance.ha.model.checks import Check
from appliance.ha.model.disk.directory_kind import DirectoryKind
from appliance.postgres.client.foreign_server import synchronous_rule
from appliance.postgres.config.check_settings import objections
from appliance.postgres.config.settings import Settings, effective, server_environment, version_defaults
from appliance.postgres.config.ssl import Certificate, relative_files
from appliance.postgres.datadir.directory import inspect
from appliance.postgres.datadir.swap import check_place
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.errors import PostgresError, SettingsError
from appliance.postgres.util.subprocesses import run

_RESTORE_LIMIT_S = 3.0
_MANUAL = ("pause", "failover")
"""In `adopt.not_kept`, they say that Patroni is paused, or that repmgr fails over only on request."""
_HISTORIES_TRIED = 16


def survey(question: AskSurvey, config: NodeConfig, binaries: Binaries, local: Mapping[str, str]) -> Survey:
    """Callable from any thread. `local` is `postgresql.parameters` of node.yml as of the last reload."""
    name, data_dir = config.name, config.postgresql.data_dir
    found = inspect(data_dir, binaries)
    if config.role is NodeRole.WITNESS:
        return Survey((Check("adopt.server", name, True, "is a witness"),))
    if found.kind in {DirectoryKind.MISSING, DirectoryKind.EMPTY}:
        if question.document is not None:
            return Survey(tuple(_new_member(question, config, binaries, local)))
        cloned = Check("adopt.server", name, True, "has no data, and is cloned afterwards")
        return Survey((cloned,), major=binaries.major, host_settings=host_settings(config))
    if config.adopt is None or found.problem:
        problem = found.problem or "its data_dir is not empty; run `appliance adopt plan` there, and restart its node"
        return Survey((Check("adopt.server", name, False, problem),))
    try:
        server = read_server(data_dir)
        if question.document is not None:
            return Survey(tuple(_settings(question, config, binaries, local, server)))
        return _facts(config, server)
    except (PostgresError, OSError, ConfigError, SettingsError) as error:
        stopped_standby = found.standby_signal and found.postmaster_pid is None  # `adopt.standby` reports it
        checks = () if stopped_standby else (Check("adopt.server", name, False, str(error)),)
        return Survey(checks, config.adopt.source, standby=found.standby_signal)


def _facts(config: NodeConfig, server: Server) -> Survey:
    assert config.adopt is not None
    running = server.running
    return Survey(
        checks=tuple(Check(code, config.name, False, detail) for code, detail in _problems(config, server)),
        source=config.adopt.source,
        system_identifier=server.system_identifier,
        major=server.major,
        standby=server.standby,
        timeline=server.timeline,
        highest_timeline=_highest_timeline(server),
        streaming=server.streaming,
        application_name=server.application_name,
        slot=running["primary_slot_name"] if server.standby else "",
        senders=server.senders,
        commits_need=synchronous_rule(running["synchronous_standby_names"])[0],
        free_slots=int(running["max_replication_slots"])
        - sum(not slot.startswith("appliance_") for slot in server.slots),
        cluster=config.cluster,
        proposal=config.bootstrap.config,
        segment_mb=size_bytes("wal_segment_size", running["wal_segment_size"]) >> 20,
        fails_over=config.adopt.source in {"patroni", "repmgr"} and config.adopt.not_kept.keys().isdisjoint(_MANUAL),
        host_settings=host_settings(config),
    )


def _problems(config: NodeConfig, server: Server) -> Iterator[tuple[str, str]]:
    running = server.running
    if server.data_dir.stat().st_uid != os.geteuid():
        yield "adopt.server", f"{server.data_dir} belongs to another user than the node's"
    if "citus" in running["shared_preload_libraries"]:
        yield "adopt.server", "it loads Citus, which cannot be adopted"
    try:
        check_place(server.data_dir)
    except PostgresError as error:
        yield "adopt.place", str(error)
    yield from (("adopt.pending", detail) for detail in pending(config, server))
    yield from losses(config, server)


def _highest_timeline(server: Server) -> int:
    """Look in pg_wal, and then in the archive as a promotion would, if the server has a restore_command (R14)."""
    files = (server.data_dir / "pg_wal").glob("????????.history")
    highest = max([server.timeline, *(int(file.stem, 16) for file in files)])
    command = server.running["restore_command"]
    for _ in range(_HISTORIES_TRIED if command else 0):
        if not _is_archived(command, f"{highest + 1:08X}.history", server.data_dir):
            break
        highest += 1
    return highest


def _is_archived(restore_command: str, file: str, data_dir: Path) -> bool:
    with TemporaryDirectory() as directory:
        places = {"f": file, "p": f"{directory}/{file}", "r": "0" * 24, "%": "%"}
        command = re.sub("%([fpr%])", lambda found: places[found[1]], restore_command)
        try:
            run(
                ["/bin/sh", "-c", f"cd {shlex.quote(str(data_dir))} && {command}"],
                limit_s=_RESTORE_LIMIT_S,
                env=server_environment(),
            )
        except PostgresError as error:
            if error.exit_code is None:
                raise PostgresError("restore_command", None, error.lines) from error
            return False
        return Path(places["p"]).exists()


def _settings(
    question: AskSurvey, config: NodeConfig, binaries: Binaries, local: Mapping[str, str], server: Server
) -> Iterator[Check]:
    """Test the configuration as `config set` would, and compare it with the running server."""
    assert config.adopt is not None
    name, policy = config.name, read_policy(question.document or {})
    if not question.released:
        proposed = read_policy(config.bootstrap.config)
        local = {**mapping.own_values(policy, proposed, server.running, tls=config.tls is not None), **local}
        yield from (Check(NOT_KEPT, name, False, detail) for detail in mapping.lost_by_role(policy, proposed))
    settings = _future(config, policy, local, standby=server.standby)
    yield _trial(question, config, binaries, local, has_data=True)
    for key, new in (("hba", settings.hba), ("ident", settings.ident)):
        yield from mapping.compared_rules(name, f"pg_{key}", server.lines(f"{key}_file"), new)
    if variables := sorted(config.postgresql.environment.keys() - environment.DEFAULTED):
        yield Check(f"{SETTING}kept", name, True, f"environment: {', '.join(variables)}")
    settings = replace(settings, parameters={**version_defaults(binaries.major), **settings.parameters})
    yield from mapping.listed(name, server, effective(settings, server.data_dir), local)
    for slot in sorted(set() if server.standby else server.slots.keys() - {*policy.slots, *question.old_slots}):
        if server.slots[slot] == "physical" and not slot.startswith("appliance_"):
            yield Check(f"{SETTING}changed", name, True, f"slot {slot}: stays on {name} alone; add it to `slots`")
    yield from (Check(f"{SETTING}unsupported", name, True, f"{k}: {why}") for k, why in config.adopt.not_kept.items())


def _new_member(
    question: AskSurvey, config: NodeConfig, binaries: Binaries, local: Mapping[str, str]
) -> Iterator[Check]:
    yield _trial(question, config, binaries, local, has_data=False)
    parameters = _future(config, read_policy(question.document or {}), local, standby=False).parameters
    program = re.match(r"/[\w./-]+(?= |$)", parameters.get("archive_command", ""))
    if (
        program
        and pg_boolean(parameters.get("archive_mode", "off")) is not False
        and not os.access(program[0], os.X_OK)
    ):
        yield Check(NOT_KEPT, config.name, False, f"archive_command cannot run {program[0]} on this host; install it")


def _trial(
    question: AskSurvey, config: NodeConfig, binaries: Binaries, local: Mapping[str, str], *, has_data: bool
) -> Check:
    """Start PostgreSQL with the settings of both roles, and with the variables and files of the real start."""
    policy, before = read_policy(question.document or {}), None
    for standby in (False, True):
        settings = replace(_future(config, policy, local, standby=standby), unix_socket_dir=Path(), primary_conninfo="")
        files = relative_files(settings.parameters, config.postgresql.data_dir)
        if not has_data:  # they arrive with the base backup
            files = dict.fromkeys(files, "")
            if files and config.tls is None:
                files["ssl"] = "off"
                settings = replace(settings, hba=tuple(line for line in settings.hba if not line.startswith("hostssl")))
        settings = replace(settings, parameters={**settings.parameters, **files})
        try:
            problems = objections(binaries, config.state_dir, settings, before, question.segment_mb)
        except (PostgresError, OSError) as error:
            return Check("config.unexamined", config.name, False, f"could not test the settings: {error}")
        if problems:
            return Check("config.parameters", config.name, False, "; ".join(problems))
        before = settings
    return Check("config.parameters", config.name, True, f"PostgreSQL {binaries.version} starts with the new settings")


def _future(config: NodeConfig, policy: Policy, local: Mapping[str, str], *, standby: bool) -> Settings:
    section, tls = config.postgresql, config.tls
    return Settings(
        config.name,
        section.port,
        section.socket_dir,
        listen=",".join(section.listen_hosts),
        parameters={**policy.parameters_of(in_recovery=standby), **local},
        hba=policy.hba_of(in_recovery=standby),
        ident=policy.ident_of(in_recovery=standby),
        primary_conninfo="host=primary" if standby else "",
        certificate=None if tls is None else Certificate(tls.ca, tls.cert, tls.key, client_ca=section.client_ca),
        query_ids=policy.activity.enabled,
    )
