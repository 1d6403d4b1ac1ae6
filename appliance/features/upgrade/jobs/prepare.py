"""Prepare a member while it still serves: run initdb on the primary."""

import json
from collections.abc import Iterator, Mapping
from pathlib import Path

from appliance.features.upgrade.jobs.pg_upgrade import LOCK_SLOTS_FILE, OWNER_FILE
from appliance.features.upgrade.jobs.server import Server, needed_slots, own_server
from appliance.features.upgrade.jobs.spec import UpgradeSpec
from appliance.postgres.config.include import INCLUDE_FILE, MAIN_FILE, REPLICATION_FILE
from appliance.postgres.config.settings import effective, parameter_lines
from appliance.postgres.datadir.control import read_control
from appliance.postgres.jobs.flush import flush
from appliance.postgres.jobs.initdb import run_initdb
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.jobs.upgrade_directory import WorkDirectory
from appliance.postgres.util.binaries import Binaries

_NEEDED = frozenset(
    {
        "dynamic_library_path", "extension_control_path", "max_active_replication_origins", "max_connections",
        "max_locks_per_transaction", "max_prepared_transactions", "max_replication_slots", "max_wal_senders",
        "max_worker_processes", "output_plugin_libraries", "shared_preload_libraries", "track_commit_timestamp",
        "wal_level", "wal_log_hints",
    }
)  # fmt: skip
"""The schema, the slots or the control file depend on these. Other parameters could only disturb pg_upgrade."""
_CHECKSUMS_BY_DEFAULT = 18


def prepare(spec: UpgradeSpec, progress: Progress) -> None:
    server, work = own_server(spec), WorkDirectory(spec.data_dir)
    if spec.member == spec.plan.primary:
        progress.phase("initdb")
        create_like(spec, server, spec.new, work.new, work.begin_new(spec.new.major, spec.wal_dir))
        (work.root / OWNER_FILE).write_text(server.owner())
        (work.root / LOCK_SLOTS_FILE).write_text(str(needed_slots(server)))
        flush(spec.new, work.new)


def create_like(
    spec: UpgradeSpec, server: Server, binaries: Binaries, data_dir: Path, wal_dir: Path | None = None
) -> None:
    """Run initdb with the properties of the running server that pg_upgrade requires to be equal."""
    options = ["--auth=reject", "--no-sync", "--no-instructions", *_initdb_options(spec, server, binaries.major)]
    run_initdb([binaries.tool("initdb"), f"--pgdata={data_dir}", *options, *([f"--waldir={wal_dir}"] * bool(wal_dir))])
    needed = {name: value for name, value in parameters_for(spec, server, binaries).items() if _is_needed(name)}
    with (data_dir / MAIN_FILE).open("a") as file:
        file.writelines(f"{line}\n" for line in parameter_lines(needed))


def _is_needed(name: str) -> bool:
    return name in _NEEDED or ("." in name and not name.startswith("appliance."))


def parameters_for(spec: UpgradeSpec, server: Server, binaries: Binaries) -> Mapping[str, str]:
    lines = server.ask("SELECT lower(name), setting, sourcefile FROM pg_file_settings ORDER BY seqno")
    if binaries == spec.old:
        return {name: value for name, value, _ in lines}
    own = {name: value for name, value, file in lines if Path(file).name not in {INCLUDE_FILE, REPLICATION_FILE}}
    return own | effective(spec.settings, spec.data_dir)


def _initdb_options(spec: UpgradeSpec, server: Server, major: int) -> Iterator[str]:
    control = read_control(spec.old, spec.data_dir)
    query = "SELECT to_json(d), pg_encoding_to_char(encoding) FROM pg_database d WHERE datname = 'template0'"
    ((described, encoding),) = server.ask(query)
    template = json.loads(described)
    yield from (f"--username={server.owner()}", f"--wal-segsize={control.wal_segment_bytes >> 20}")
    yield from (
        f"--encoding={encoding}",
        f"--lc-collate={template['datcollate']}",
        f"--lc-ctype={template['datctype']}",
    )
    if control.checksums or major >= _CHECKSUMS_BY_DEFAULT:
        yield "--data-checksums" if control.checksums else "--no-data-checksums"
    if provider := {"i": "icu", "b": "builtin"}.get(template.get("datlocprovider")):
        locale = template.get("datlocale") or template["daticulocale"]
        yield from (f"--locale-provider={provider}", f"--{provider}-locale={locale}")
    if rules := template.get("daticurules"):
        yield f"--icu-rules={rules}"
