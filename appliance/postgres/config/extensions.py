"""Find an extension's control file without a running server."""

from collections.abc import Mapping
from pathlib import Path

from appliance.cluster.pg_syntax import conf_settings
from appliance.postgres.util.binaries import Binaries
from appliance.postgres.util.files import read_text
from appliance.postgres.util.subprocesses import run

_LIMIT_S = 5.0


def available_version(binaries: Binaries, name: str, parameters: Mapping[str, str]) -> str | None:
    """Return the version that CREATE EXTENSION would install, or None. Raises PostgresError."""
    system = run([binaries.tool("pg_config"), "--sharedir"], limit_s=_LIMIT_S).strip()
    for directory in (parameters.get("extension_control_path") or "$system").replace("$system", system).split(":"):
        control = read_text(Path(directory, "extension", f"{name}.control")) or ""
        if version := dict(conf_settings(control)).get("default_version"):
            return version
    return None
