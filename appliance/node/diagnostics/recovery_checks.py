"""Name what a restore on new hosts would need, and the repository does not have. Every finding is advice."""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from appliance.cluster.redaction import hidden_setting
from appliance.cluster.state import ClusterState
from appliance.config.model import NodeConfig
from appliance.status.snapshot import HostCheck

_PASSPHRASE = re.compile(r"^\s*cipher_pass\s*[:=]", re.MULTILINE)
_KEPT_ELSEWHERE = re.compile(r"^\s*#\s*kept in:[ \t]*\S", re.MULTILINE | re.IGNORECASE)
_KEYS_SHOWN = 5


def recovery_checks(config: NodeConfig, state: ClusterState) -> Iterator[HostCheck]:
    if config.backup is None or not state.backups.stanza:
        return
    is_config_stored = False
    for section in filter(None, (config.backup, config.backup.second)):
        file = section.secrets_file
        text = _read(file) if file is not None else ""
        if text is None:
            return  # `status` reports an unreadable file
        if not _PASSPHRASE.search(text):
            continue
        is_config_stored = True
        if not _KEPT_ELSEWHERE.search(text):
            detail = f"no backup can be restored without the cipher_pass in {file}, and no other copy of it is recorded"
            remedy = "keep a copy away from these hosts, and add the line `# kept in: PLACE` to the file"
            yield HostCheck("backup.passphrase", False, detail, remedy, advice=True)
    omitted = list(_secret_keys(state.config.document))
    if omitted and not is_config_stored:
        detail = f"backups in an unencrypted repository do not store the settings {', '.join(omitted[:_KEYS_SHOWN])}"
        remedy = "keep the output of `sudo appliance config show` away from these hosts, or keep them in the inventory"
        yield HostCheck("backup.settings", False, detail, remedy, advice=True)


def _read(file: Path) -> str | None:
    try:
        return file.read_text(encoding="utf-8-sig", errors="replace") if file.is_file() else None
    except OSError:
        return None


def _secret_keys(section: Mapping[str, object], prefix: str = "") -> Iterator[str]:
    for name, value in section.items():
        key = f"{prefix}{name}"
        if isinstance(value, Mapping):
            yield from _secret_keys(value, f"{key}.")
        elif hidden_setting(key, value) != (list(value) if isinstance(value, tuple) else value):
            yield key
