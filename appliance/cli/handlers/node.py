"""`appliance node`: check a file, print a sample, or run the node."""

import gc
import sys
from pathlib import Path

from appliance.cli.client.target import SYSTEM_CONFIG
from appliance.cli.term.exits import Code
from appliance.cli.term.output import say
from appliance.words import counted


def run(path: Path, *, check: bool, sample: bool) -> int:
    """Run the node until it exits, unless `check` or `sample` is set."""
    if sample:
        from appliance.config.sample import SAMPLE

        say(sys.stdout, SAMPLE.rstrip("\n"))
        return Code.DONE
    from appliance.cli.client.node_file import ask_postgresql, check_certificate, check_files, load

    path = SYSTEM_CONFIG if path == Path() else path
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
    gc.disable()  # collections take a tenth of the import time, while a restarted primary's lease runs out
    from appliance.node.daemon import run as run_node

    gc.freeze()
    gc.enable()
    return run_node(config, path.absolute())
