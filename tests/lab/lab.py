"""Hosts around a switch, and a controller and client beside them. `./dev lab` keeps one up, to try things."""

import os
import re
import runpy
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from threading import Thread

import yaml

from tests.harness.network import CLIENT, Network
from tests.harness.places import fresh_directory
from tests.harness.sweeper import REPOSITORY, Sweeper
from tests.lab.host import Host, wait_until
from tests.lab.image import COMPILER, PREPARED, USER, make_image
from tests.lab.proxy import PORT, Proxy
from tests.suite.debian import cached

PLAYBOOK = os.environ.get("APPLIANCE_TEST_PLAYBOOK", Path(sys.executable).with_name("ansible-playbook"))
PLAY_LIMIT_S = 1500


@dataclass(frozen=True)
class Played:
    said: str
    seconds: float

    @property
    def changed(self):
        counts = re.findall(r" changed=(\d+) ", self.said)
        assert counts, self.said
        return sum(map(int, counts))


class Lab:
    """n1 to n3 run and are in the inventory; the others are off."""

    def __init__(self, directory, network, size=4):
        self.directory, self.network = directory, network
        names = [f"n{number}" for number in range(1, size + 1)]
        self.hosts = {name: Host(name, directory / name, network) for name in names}
        self.nodes = {"n1": {}, "n2": {}, "n3": {}}
        """the inventory's, with their own variables"""
        self.variables, self.groups = {}, {}
        self.said = ""
        """all that playbooks have printed"""
        self.enter = ["nsenter", f"--net=/run/netns/{network.namespace(CLIENT)}"]
        self.ssh = ["-F", str(directory / "ssh_config")]
        (directory / "ssh_config").write_text(
            f"User {USER}\nIdentityFile {directory}/id\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n"
            "LogLevel ERROR\nServerAliveInterval 5\n"
        )

    def __iter__(self):
        return (self.hosts[name] for name in self.nodes)

    def _entry(self, name):
        """A name like crm-n1 is another node on the host n1."""
        return {"ansible_host": self.hosts[name.rpartition("-")[2]].address}

    def inventory(self):
        access = {"ansible_ssh_common_args": " ".join(self.ssh), "ansible_python_interpreter": "/usr/bin/python3"}
        groups = {
            group: {"hosts": {name: self._entry(name) | own for name, own in hosts.items()}}
            for group, hosts in {"nodes": self.nodes, **self.groups}.items()
        }
        file = self.directory / "inventory.yml"
        file.write_text(yaml.safe_dump({"all": {"vars": access | self.variables}, **groups}))
        return file

    def play(self, name, *words, fails=False, checkout=REPOSITORY, program=PLAYBOOK):
        """From the project's root, as README says."""
        began_s = time.monotonic()
        done = subprocess.run(
            [*self.enter, program, "-i", self.inventory(), f"ansible/playbooks/{name}.yml", *words],
            cwd=checkout,
            env={
                "PATH": os.environ["PATH"],
                "LC_ALL": "C.UTF-8",
                "HOME": f"{self.directory}/",
                "ANSIBLE_LOG_PATH": self.directory / "ansible.log",
            },
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=PLAY_LIMIT_S,
            check=False,
        )
        self.said += done.stdout
        assert (done.returncode != 0) == fails, done.stdout[-3000:]
        return Played(done.stdout, time.monotonic() - began_s)

    def healthy(self, limit_s=90):
        """Waits for that; the primary."""

        def primary():
            view = next(iter(self)).view()
            assert view["verdict"] == "healthy", view["problems"]
            return view["sync"]["settled"] and not view["operation"] and self.hosts[view["primary"]]

        return wait_until(primary, limit_s, "the cluster is healthy")


@contextmanager
def ground(size, packages, name="lab", suite=""):
    """A network with a proxy, and a directory with `image` and the key `id` that opens it; nothing of it is left."""
    directory, network = fresh_directory(on_disk=True), Network(size, name)
    with ExitStack() as stack:
        stack.callback(Sweeper(directory, network.namespaces).sweep)
        network.build()
        proxy = stack.enter_context(network.at(CLIENT, lambda: Proxy(network.address(CLIENT))))
        Thread(target=proxy.serve_forever, daemon=True).start()
        stack.callback(proxy.shutdown)
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "id"], check=True)
        key, url = (directory / "id.pub").read_text(), f"http://{network.address(CLIENT)}:{PORT}"
        make_image(directory / "image", key, url, packages, suite)
        yield directory, network


@cached
def _lab_release(directory, _digest):
    """Install this checkout on one host with the playbooks' own module, and keep the result."""
    with _running(PREPARED + COMPILER, "build") as lab:
        host = lab.hosts["n1"]
        module = ["-m", "pg_appliance.cluster.release", "-a", "source='' python=/usr/bin/python3"]
        ansible = [Path(sys.executable).with_name("ansible"), "-i", lab.inventory(), host.name, "--become", *module]
        env = {"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", "HOME": f"{lab.directory}/"}
        options = {"stdin": subprocess.DEVNULL, "timeout": PLAY_LIMIT_S, "cwd": REPOSITORY / "ansible", "env": env}
        subprocess.run([*lab.enter, *ansible], check=True, **options)
        subprocess.run(["cp", "--archive", host.disk("os") / "upper/opt/pg-appliance", directory], check=True)


def _installed_release():
    _, source = runpy.run_path(REPOSITORY / "ansible/plugins/action/release.py")["packed"](str(REPOSITORY))
    system = os.environ.get("APPLIANCE_TEST_SUITE", "")
    return _lab_release(sha256(source + system.encode()).hexdigest()[:12]) / "pg-appliance"


def built(*, prepared, name="lab"):
    """Return the context of a lab. Prepared hosts already have the packages, a compiler and this checkout's release."""
    if prepared:
        return _running(PREPARED + COMPILER, name, _installed_release())
    return _running((), name)


def plain(name, *, size, suite):
    """Return the context of a lab whose hosts have only a vendor's image of that Debian suite."""
    return _running((), name, size=size, suite=suite)


@contextmanager
def _running(packages, name, release=None, *, size=4, suite=""):
    with ground(size, packages, name, suite) as (directory, network), ExitStack() as stack:
        if release is not None:
            subprocess.run(["cp", "--archive", "--reflink=auto", release, directory / "image/opt"], check=True)
        lab = Lab(directory, network, size)
        for host in lab.hosts.values():
            stack.callback(host.cut_power)
        for host in lab:
            host.boot()
        yield lab


if __name__ == "__main__":
    with suppress(KeyboardInterrupt), built(prepared=False) as kept:
        print(*kept.enter, PLAYBOOK, "-i", kept.inventory(), "ansible/playbooks/site.yml")
        print(*kept.enter, "ssh", *kept.ssh, kept.hosts["n1"].address, "\nCtrl-C removes it all", flush=True)
        signal.pause()
