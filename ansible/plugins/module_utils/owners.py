"""Give each setting one owner: a playbook does not undo a change that it has not made."""

import json

from ansible_collections.pg_appliance.cluster.plugins.module_utils import cli
from ansible_collections.pg_appliance.cluster.plugins.module_utils.discreet import hidden

REASON = "ansible"
RENAMED = {"master_start_timeout": "primary_start_timeout", "master_stop_timeout": "primary_stop_timeout"}
"""The cluster stores these keys of Patroni under their current names."""
HOLD_BACK = "manage_synchronized_standby_slots"
OPTIONS = {"overwrite": {"type": "list", "elements": "str", "default": []}}
"""Every module that calls `refuse_undoing` has these options."""


def differences(document, patch, above=""):
    """Yield the dotted key, current value and requested value of each setting that differs."""
    declared = above.startswith(("roles.", "databases."))
    if declared and isinstance(document, list):
        document = {name: {} for name in document}
    if declared and isinstance(document, dict) and document.get("absent") is True:
        patch = {"absent": None, **patch}  # declaring it again withdraws the drop
    if isinstance(document, dict) and above.rstrip(".").rpartition(".")[2].startswith("parameters"):
        spelled = {name.lower(): name for name in patch}
        document = {spelled.get(name.lower(), name): value for name, value in document.items()}
    for key, wanted in patch.items():
        present = document.get(key) if isinstance(document, dict) else None
        if declared and isinstance(wanted, (int, float)) and present == str(wanted):  # a version is stored as text
            continue
        if isinstance(wanted, dict) and not (declared and not wanted and present is None):
            yield from differences(present, wanted, f"{above}{key}.")
        elif present != wanted:
            yield f"{above}{key}", present, wanted


def history(module):
    """Return the kept versions of the configuration, newest first."""
    code, versions, stderr = cli.run(module, "config", "history")
    if code != 0:
        module.fail_json(msg=stderr, rc=code)
    return versions


def refuse_undoing(module, settings):
    """Fail if the settings would replace a value that an operator has set, unless `overwrite` names its key."""
    allowed = module.params["overwrite"]
    found = [each for each in conflicts(_nested(settings), history(module)) if each[0] not in allowed]
    if not found:
        return
    lines = [
        f"{key} is {_shown(key, present)} in the cluster ({setter}), and {_shown(key, wanted)} in the inventory"
        for key, present, wanted, setter in found
    ]
    overwrite = json.dumps({"appliance_config_overwrite": [*allowed, *(key for key, *_ in found)]})
    choice = f"put the cluster's values into the inventory, or replace them with -e '{overwrite}'"
    module.fail_json(msg=f"{'; '.join(lines)}: {choice}")


def _nested(settings):
    """Move each key like `backup.enabled` into its section, and convert Patroni's keys, as the cluster does."""
    nested = {RENAMED.get(key, key): value for key, value in settings.items() if "." not in key}
    for key in (key for key in settings if "." in key):
        section, _, name = key.rpartition(".")
        nested[section] = {**(nested.get(section) or {}), name: settings[key]}
    if HOLD_BACK in nested:
        nested["logical_slots"] = {"hold_back": nested.pop(HOLD_BACK), **(nested.get("logical_slots") or {})}
    parameters = (nested.get("postgresql") or {}).get("parameters") or {}
    if str(segments := parameters.get("wal_keep_segments")).isdecimal():
        converted = {"wal_keep_size": f"{16 * int(segments)}MB", **parameters}
        nested["postgresql"] = {**nested["postgresql"], "parameters": converted}
    return nested


def conflicts(settings, versions):
    """Yield the key, the present and the wanted value, and who set it, for each change that undoes an operator's."""
    values = [{key: value for key, value, _ in differences(each["document"], settings)} for each in versions]
    for key, present, wanted in differences(versions[0]["document"], settings):
        earlier = (age for age, of_version in enumerate(values) if of_version.get(key, wanted) != present)
        age = next(earlier, None)
        if age is not None:
            version = versions[age - 1]
            if version["reason"] != REASON:
                yield key, present, wanted, _setter(version)
        elif present is not None and not _is_first(versions[-1]):
            yield key, present, wanted, f"set before version {versions[-1]['version'] + 1}, by an unknown operator"


def _is_first(version):
    return version["reason"] in {"bootstrap", "adoption"} or version["version"] <= 1


def _setter(version):
    reason = f": {version['reason']}" if version["reason"] else ""
    return f"set by {version['requester'] or 'the cluster'} at {version['at']} in version {version['version']}{reason}"


def _shown(key, value):
    return "not set" if value is None else json.dumps(hidden(value, f".{key}"), ensure_ascii=False)
