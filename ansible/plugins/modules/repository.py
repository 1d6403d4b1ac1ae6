DOCUMENTATION = """
module: repository
short_description: Check the directory of a backup repository
description:
  - Never creates the directory, because a missing one usually means that the shared file system is not mounted.
  - If the node's user cannot write to it and it is empty, that user becomes its owner.
author: The pg-appliance authors
options:
  path:
    description: The repository.
    type: path
    required: true
  outside:
    description: Directories that must not contain the repository, because C(destroy.yml) deletes them.
    type: list
    elements: path
    required: true
  owner:
    description: The node's user.
    type: str
    default: postgres
  usable:
    description: Also check that the node can use the repository.
    type: bool
    default: true
  writable:
    description: The node must also be able to write to it. If false, nothing is changed.
    type: bool
    default: true
"""

import os
import shutil
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

PROTECTED = ("/boot", "/efi", "/etc", "/home", "/root", "/run/user", "/usr")
"""By ProtectSystem and ProtectHome in the node's unit. A running PostgreSQL would not get an exception added later."""


def container(path, directories):
    """Return the first directory that contains the path, as written or with symbolic links resolved."""
    inside = (d for d in directories if path.is_relative_to(d) or path.resolve().is_relative_to(Path(d).resolve()))
    return next(inside, None)


def make_usable(module, path):
    """Return whether the owner has to change."""
    if found := container(path, PROTECTED):
        module.fail_json(msg=f"the node's systemd unit cannot write to {found}: mount {path} below /mnt or /srv")
    if not path.is_absolute() or not path.is_dir():
        module.fail_json(msg=f"the backup repository {path} is not a directory: mount or create it on shared storage")
    owner = module.params["owner"]
    if not module.params["writable"]:
        if module.run_command(["runuser", "-u", owner, "--", "ls", str(path)])[0] != 0:
            module.fail_json(msg=f"{owner} cannot read {path}: check its owner, and use the same UID on all hosts")
        return False
    if os.statvfs(path).f_flag & os.ST_RDONLY:
        ways = "mount it read-write, set backup.enabled to false in appliance_config, or use staging.yml for a copy"
        module.fail_json(msg=f"{path} is mounted read-only, but the cluster would write its backups there: {ways}")
    writable = ["runuser", "-u", owner, "--", "test", "-w", str(path)]
    if module.run_command(writable)[0] == 0:
        return False
    if not set(os.listdir(path)) - {"lost+found"}:
        if module.check_mode:
            return True
        shutil.chown(path, owner, owner)
        path.chmod(0o750)
    if not module.check_mode and module.run_command(writable)[0] != 0:
        module.fail_json(msg=f"{owner} cannot write to {path}: check its owner, and use the same UID on all hosts")
    return True


def main():
    options = {
        "path": {"type": "path", "required": True},
        "outside": {"type": "list", "elements": "path", "required": True},
        "owner": {"default": "postgres"},
        "usable": {"type": "bool", "default": True},
        "writable": {"type": "bool", "default": True},
    }
    module = AnsibleModule(options, supports_check_mode=True)
    path = Path(module.params["path"])
    if found := container(path, module.params["outside"]):
        module.fail_json(msg=f"the backup repository {path} is inside {found}, which destroy.yml deletes: move it")
    try:
        changed = module.params["usable"] and make_usable(module, path)
    except OSError as error:
        owner = module.params["owner"]
        module.fail_json(msg=f"cannot give {path} to {owner}: {error.strerror}; set its owner on the file server")
    module.exit_json(changed=changed)


if __name__ == "__main__":
    main()
