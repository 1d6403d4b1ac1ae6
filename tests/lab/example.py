"""The hosts that the production example asks for, and a terminal on the controller that runs the page's commands."""

import os
import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import yaml

from tests.harness.network import CLIENT
from tests.harness.sweeper import REPOSITORY
from tests.lab.host import SHARED
from tests.lab.lab import PLAY_LIMIT_S, plain

INVENTORY = REPOSITORY / "ansible/examples/production.yml"
PAGE = REPOSITORY / "docs/how-to/production-example.md"
OPERATOR = "10.0.0.200"
WEBHOOK_LOG = "/root/notifications"
_WEBHOOK = f"""
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        with open("{WEBHOOK_LOG}", "ab") as log:
            log.write(self.rfile.read(int(self.headers["content-length"])).strip() + b"\\n")
        self.send_response(200)
        self.end_headers()

HTTPServer(("127.0.0.1", 8080), Handler).serve_forever()
"""
_BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def blocks(kind):
    return [body for found, body in _BLOCK.findall(PAGE.read_text()) if found == kind]


def script_with(words):
    """Return the one block of commands on the page that contains these words."""
    (script,) = (block for block in blocks("sh") if words in block)
    return script


def addresses():
    groups = yaml.safe_load(INVENTORY.read_text()).values()
    return {name: own["ansible_host"] for group in groups for name, own in group.get("hosts", {}).items()}


class Example:
    """The lab's hosts under the inventory's names. The controller adds only how SSH reaches them."""

    def __init__(self, lab):
        self.lab = lab
        self.hosts = dict(zip(addresses(), lab.hosts.values(), strict=True))
        self.home = lab.directory / "home"
        self.scripts = []
        self.printed = ""

    def run(self, script):
        """Run it in the root of the clone, as a user in the operators' network. Return the output."""
        environment = {
            "PATH": f"{self.home}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "LC_ALL": "C.UTF-8",
            "HOME": str(self.home),
            "ANSIBLE_LOG_PATH": str(self.lab.directory / "ansible.log"),
        }
        # The page exports its variables once, and each call here is a new shell.
        exports = re.findall(r"(?m)^export .*\n", "".join(blocks("sh")))
        done = subprocess.run(
            [*self.lab.enter, "bash", "-o", "pipefail", "-ec", "".join(exports) + script],
            cwd=REPOSITORY,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=PLAY_LIMIT_S,
            check=False,
        )
        self.scripts.append(script)
        self.printed += done.stdout
        assert done.returncode == 0, f"{script}\n{done.stdout[-4000:]}"
        return done.stdout


def _prepare_controller(example):
    """Wrap ssh, which reads its configuration from the account's home directory and ignores HOME."""
    programs = example.home / "bin"
    programs.mkdir(parents=True)
    for name in ("ssh", "scp", "sftp"):
        (programs / name).write_text(f'#!/bin/sh\nexec /usr/bin/{name} {" ".join(example.lab.ssh)} "$@"\n')
        (programs / name).chmod(0o755)
    example.lab.network.ip(CLIENT, "address", "add", f"{OPERATOR}/24", "dev", "eth0")


def _prepare_hosts(example):
    for name, address in addresses().items():
        host = example.hosts[name]
        example.lab.network.ip(host.name, "address", "add", f"{address}/24", "dev", "eth0")
        if not host.on:
            host.boot()
        # appliance_sysctl must not reach this machine's kernel.
        host.run("test ! -w /proc/sys/vm/overcommit_memory")
    for host in example.lab:
        host.run(f"mkdir /mnt/backup; echo '{SHARED} /mnt/backup none bind' >>/etc/fstab; mount /mnt/backup; sync")


def _start_webhook(host):
    """Stand in for the user's pager. It appends each notification to WEBHOOK_LOG."""
    host.run("echo 127.0.0.1 alerts.example.com >>/etc/hosts; cat >/root/webhook.py", given=_WEBHOOK.encode())
    host.run("systemd-run --unit=webhook python3 /root/webhook.py")


@contextmanager
def empty_hosts():
    with plain("example", size=len(addresses()), suite="trixie") as lab:
        example = Example(lab)
        _prepare_controller(example)
        _prepare_hosts(example)
        _start_webhook(example.hosts["mon1"])
        yield example
