"""`appliance node`: check a file, print a sample, or run the node."""

import gc
import os
import sys
from pathlib import Path

from appliance.cli.client.target import SYSTEM_CONFIG, host_config
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import say
from appliance.node.runtime.priority import raise_own
from appliance.words import counted


def run(path: Path, *, check: bool, sample: bool) -> int:
    """Run the node until it exits, unless `check` or `sample` is set."""
    if sample:
        from appliance.config.sample import SAMPLE

        say(sys.stdout, SAMPLE.rstrip("\n"))
        return Code.DONE
    if not check:
        raise_own()
    gc.disable()  # collections take a tenth of the import time, while a restarted primary's lease runs out
    try:
        return _check_or_run(path, check=check)
    finally:
        gc.enable()


def _check_or_run(path: Path, *, check: bool) -> int:
    from appliance.cli.client.node_file import ask_postgresql, check_certificate, check_files, load
    from appliance.config.neighbors import collisions, neighbors

    if path == Path():
        # A unit without --config must still start its node after a second cluster is installed.
        path = SYSTEM_CONFIG if not check and os.path.lexists(SYSTEM_CONFIG) else host_config()
    config = load(path)
    for line in config.advice():
        say(sys.stderr, f"appliance: {path}: {line}")
    if check:
        check_files(path, config)
        check_certificate(path, config)
        ask_postgresql(path, config)
        members = counted(len(config.members), "member")
        say(sys.stdout, f"{path} is valid: node {config.name} of cluster {config.cluster}, {members}")
        return Code.DONE
    # Refuse only a new node, so that a mistake in its file cannot keep an established one from restarting.
    if not os.path.exists(config.raft.dir / "journal") and (found := list(collisions(config, neighbors(config)))):
        raise CommandError(Code.USAGE, f"{path}: {found[0]}", [f"{path}: {line}" for line in found[1:]])
    from appliance.node.daemon import run as run_node

    gc.freeze()
    gc.enable()
    return run_node(config, path.absolute())
